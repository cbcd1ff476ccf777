//! Encodes a long array one element at a time, so that a response takes about its own size.

use core::any::type_name;

use super::array::Array;
use super::failure::EncodeError;
use super::field::Field;
use super::message::{Format, Message, Response};
use super::messages::headers::ResponseHeader;
use super::writer::Writer;

/// The encoded elements of one array of a response.
///
/// An [`Array`] borrows its elements, so all of them and all their inner lists must exist before
/// the first is encoded. That can take twenty times the size of the response. Here an element lives
/// only until it is pushed.
///
/// The struct that has the array comes last: [`ArrayWriter::write_response`] and
/// [`ArrayWriter::push_around`] hand their closure a placeholder for the array, and encode the
/// closure's result around the elements, in the elements' buffer.
#[derive(Debug)]
pub struct ArrayWriter {
    elements: Writer,
    count: usize,
    format: Format,
    /// Each element borrows for a time of its own, so the compiler cannot check that they have the
    /// type of the array.
    element_type: Option<&'static str>,
}

impl ArrayWriter {
    /// An empty array for a message of type `M`.
    pub fn of<'a, M: Message<'a>>(version: i16) -> Self {
        Self::with_format(M::format(version))
    }

    /// An empty array for an element of this one.
    pub fn inner(&self) -> Self {
        Self::with_format(self.format)
    }

    fn with_format(format: Format) -> Self {
        Self { elements: Writer::new(), count: 0, format, element_type: None }
    }

    pub fn is_empty(&self) -> bool {
        self.count == 0
    }

    pub fn push<'a, T: Field<'a>>(&mut self, element: &T) {
        self.expect_type::<T>();
        self.count += 1;
        element.write(&mut self.elements, self.format);
    }

    /// Appends an element that has the array `inner`.
    pub fn push_around<'a, I: Field<'a>, T: Field<'a>>(
        &mut self,
        inner: Self,
        element: impl FnOnce(Array<'a, I>) -> T,
    ) {
        self.expect_type::<T>();
        self.count += 1;
        let mut around = Writer::new();
        element(Array::PLACEHOLDER).write(&mut around, self.format);
        self.elements.append(inner.surround::<I>(around));
    }

    /// Appends the frame of a response that has this array, like [`write_response`].
    ///
    /// # Errors
    ///
    /// Fails if a field or the frame is too long. Nothing is appended in that case.
    ///
    /// [`write_response`]: super::write_response
    pub fn write_response<'a, T: Field<'a>, M: Response<'a>>(
        self,
        writer: &mut Writer,
        correlation_id: i32,
        response: impl FnOnce(Array<'a, T>) -> M,
    ) -> Result<(), EncodeError> {
        let (version, mut around) = (self.format.version, Writer::new());
        assert_eq!(self.format, M::format(version), "the array is of this message");
        around.put([0; 4]);
        let header = ResponseHeader { correlation_id };
        header.encode(M::API.response_header_version(version), &mut around)?;
        response(Array::PLACEHOLDER).encode(version, &mut around)?;
        let mut frame = self.surround::<T>(around);
        frame.end_frame()?;
        writer.append(frame);
        Ok(())
    }

    fn expect_type<T>(&mut self) {
        assert_eq!(*self.element_type.get_or_insert(type_name::<T>()), type_name::<T>());
    }

    /// Puts the array in the place of the placeholder in `around`.
    fn surround<T>(mut self, around: Writer) -> Writer {
        self.expect_type::<T>();
        around.fill_placeholder(self.count, self.elements, self.format)
    }
}

impl<'a, T: Field<'a>> Extend<T> for ArrayWriter {
    fn extend<I: IntoIterator<Item = T>>(&mut self, elements: I) {
        elements.into_iter().for_each(|element| self.push(&element));
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::protocol::messages::metadata::{
        MetadataResponse, MetadataResponsePartition, MetadataResponseTopic,
    };
    use crate::protocol::write_response;

    fn topic<'a>(
        partitions: Array<'a, MetadataResponsePartition<'a>>,
    ) -> MetadataResponseTopic<'a> {
        MetadataResponseTopic { error_code: 3, name: Some("t"), partitions, ..Default::default() }
    }

    fn response<'a>(topics: Array<'a, MetadataResponseTopic<'a>>) -> MetadataResponse<'a> {
        MetadataResponse { topics, error_code: 7, ..Default::default() }
    }

    #[test]
    fn a_response_has_the_same_bytes_as_one_of_borrowed_arrays() {
        let partition = MetadataResponsePartition { error_code: 5, ..Default::default() };
        for version in MetadataResponse::VERSIONS {
            for count in [0, 1, 126, 127] {
                let partitions = vec![partition; count];
                let topics = vec![topic(Array::new(&partitions)); count.min(3)];
                let mut expected = Writer::new();
                write_response(&mut expected, 9, version, &response(Array::new(&topics))).unwrap();

                let mut array = ArrayWriter::of::<MetadataResponse<'_>>(version);
                for _ in &topics {
                    let mut inner = array.inner();
                    inner.extend(partitions.iter().copied());
                    array.push_around(inner, topic);
                }
                let mut found = Writer::new();
                array.write_response(&mut found, 9, response).unwrap();
                found.set_throttle_time_ms(1234);
                expected.set_throttle_time_ms(1234);
                assert_eq!(found.bytes(), expected.bytes(), "version {version}, {count}");
                let sum = |writer: &Writer| writer.error_codes().iter().sum::<i16>();
                assert_eq!(sum(&found), sum(&expected));
            }
        }
    }

    #[test]
    fn an_element_that_is_too_long_fails_the_response() {
        let (name, mut writer) = ("n".repeat(40_000), Writer::new());
        let mut array = ArrayWriter::of::<MetadataResponse<'_>>(1);
        array.push(&MetadataResponseTopic { name: Some(&name), ..Default::default() });
        assert_eq!(array.write_response(&mut writer, 9, response), Err(EncodeError::FieldTooLong));
        assert!(writer.is_empty());
    }

    #[test]
    #[should_panic(expected = "MetadataResponsePartition")]
    fn elements_of_another_type_stop_the_process() {
        let mut array = ArrayWriter::of::<MetadataResponse<'_>>(1);
        array.push(&MetadataResponsePartition::default());
        let _ = array.write_response(&mut Writer::new(), 9, response);
    }
}
