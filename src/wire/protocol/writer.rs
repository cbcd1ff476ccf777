use super::failure::EncodeError;
use super::field::Field;
use super::message::Format;
use super::reader::STRING_BYTES_MAX;
use super::records::Records;

/// Maximum number of error codes recorded per response, which is enough for the metrics.
const ERROR_CODES_MAX: usize = 1024;
/// Maximum size of an error message; longer ones are truncated. A message may quote names and
/// values from the request, so it could otherwise exceed the protocol's maximum string length.
const ERROR_MESSAGE_BYTES_MAX: usize = 4 << 10;

/// A gap in the encoded output. When sending, the caller fills it with bytes that are stored
/// elsewhere, such as record batches.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub struct Cut {
    /// The position of the gap in the writer's buffer.
    pub position: usize,
    /// The number of bytes to insert.
    pub bytes: usize,
}

/// A part of the encoded output: bytes from the buffer, or a gap for bytes stored elsewhere.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub enum Part<'a> {
    /// Bytes from the writer's buffer.
    Bytes(&'a [u8]),
    /// A gap of the given length, which the sender fills with bytes stored elsewhere.
    Cut(usize),
}

/// Encodes values into a reusable buffer.
#[derive(Clone, Debug, Default)]
pub struct Writer {
    bytes: Vec<u8>,
    cuts: Vec<Cut>,
    cut_bytes: usize,
    error_codes: Vec<i16>,
    /// The position of the `throttle_time_ms` field, if one was written.
    throttle_time_at: Option<usize>,
    /// Set if a field was too long for its length prefix. Checked once at the end of the message,
    /// so that individual writes need not return errors.
    failed: bool,
}

impl Writer {
    /// Creates an empty writer without allocating.
    pub const fn new() -> Self {
        Self {
            bytes: Vec::new(),
            cuts: Vec::new(),
            cut_bytes: 0,
            error_codes: Vec::new(),
            throttle_time_at: None,
            failed: false,
        }
    }

    pub fn with_capacity(bytes: usize) -> Self {
        let error_codes = Vec::with_capacity(ERROR_CODES_MAX);
        Self { bytes: Vec::with_capacity(bytes), error_codes, ..Self::new() }
    }

    /// Discards the content but keeps the allocations.
    pub fn clear(&mut self) {
        self.bytes.clear();
        self.cuts.clear();
        self.cut_bytes = 0;
        self.error_codes.clear();
        self.throttle_time_at = None;
    }

    /// The bytes in the writer's buffer, without those that the sender splices in at each [`Cut`].
    #[inline]
    pub fn bytes(&self) -> &[u8] {
        &self.bytes
    }

    /// The positions where the sender must insert bytes, in order.
    pub fn cuts(&self) -> &[Cut] {
        &self.cuts
    }

    /// The first 1,024 non-zero error codes that were written.
    pub fn error_codes(&self) -> &[i16] {
        &self.error_codes
    }

    /// The total number of bytes to send, including those that the sender splices in.
    pub fn len(&self) -> usize {
        self.bytes.len() + self.cut_bytes
    }

    pub fn is_empty(&self) -> bool {
        self.len() == 0
    }

    /// The output in send order: slices of the buffer, and between them the gaps that the sender
    /// fills.
    pub fn parts(&self) -> impl Iterator<Item = Part<'_>> {
        let starts = core::iter::once(0).chain(self.cuts.iter().map(|cut| cut.position));
        let ends = self.cuts.iter().map(|cut| cut.position);
        let ends = ends.chain(core::iter::once(self.bytes.len()));
        let written = starts.zip(ends).map(|(start, end)| Part::Bytes(&self.bytes[start..end]));
        let cuts = self.cuts.iter().map(|cut| Some(Part::Cut(cut.bytes)));
        written
            .zip(cuts.chain(core::iter::once(None)))
            .flat_map(|(bytes, cut)| [Some(bytes), cut])
            .flatten()
            .filter(|part| *part != Part::Bytes(&[]))
    }

    /// Appends bytes that are already encoded.
    pub fn encoded(&mut self, bytes: &[u8]) {
        self.bytes.extend_from_slice(bytes);
    }

    /// Removes the bytes from `position` onward and leaves a gap of the same length (a [`Cut`]),
    /// which the sender fills. Returns the former buffer, whole.
    ///
    /// # Panics
    ///
    /// Panics if the writer already has a gap, or if the throttle time lies in the removed bytes.
    pub fn cut_from(&mut self, position: usize) -> Vec<u8> {
        assert!(self.cuts.is_empty() && self.throttle_time_at.is_none_or(|at| at + 4 <= position));
        self.cut_bytes = self.bytes.len() - position;
        self.cuts.push(Cut { position, bytes: self.cut_bytes });
        let head = self.bytes[..position].to_vec();
        core::mem::replace(&mut self.bytes, head)
    }

    /// Marks the place of an array whose elements another writer has.
    #[cold]
    pub(super) fn placeholder(&mut self) {
        self.cuts.push(Cut { position: self.bytes.len(), bytes: 0 });
    }

    /// Replaces the placeholder by an array of `count` encoded `elements`, in their buffer. Without
    /// a placeholder the message's version lacks the array.
    pub(super) fn fill_placeholder(mut self, count: usize, elements: Self, format: Format) -> Self {
        let Some(Cut { position, bytes }) = self.cuts.pop() else { return self };
        assert!(bytes == 0 && self.cuts.is_empty() && elements.cuts.is_empty(), "no records");
        let tail = self.bytes.split_off(position);
        self.length(Some(count), format);
        self.take_notes(&elements);
        let head = core::mem::replace(&mut self.bytes, elements.bytes);
        self.bytes.reserve_exact(head.len() + tail.len());
        self.bytes.extend_from_slice(&head);
        self.bytes.rotate_right(head.len());
        let added = self.bytes.len() - position;
        self.bytes.extend_from_slice(&tail);
        self.throttle_time_at =
            self.throttle_time_at.map(|at| if at < position { at } else { at + added });
        self
    }

    /// Appends what another writer has encoded. An empty writer takes its buffer, if that is larger.
    pub(super) fn append(&mut self, other: Self) {
        assert!(other.cuts.is_empty(), "no records");
        self.take_notes(&other);
        let throttle_time_at = other.throttle_time_at.map(|at| self.bytes.len() + at);
        self.throttle_time_at = throttle_time_at.or(self.throttle_time_at);
        if self.bytes.is_empty() && self.bytes.capacity() < other.bytes.len() {
            self.bytes = other.bytes;
        } else {
            self.bytes.extend_from_slice(&other.bytes);
        }
    }

    fn take_notes(&mut self, other: &Self) {
        let room = ERROR_CODES_MAX - self.error_codes.len();
        self.error_codes.extend(other.error_codes.iter().take(room));
        self.failed |= other.failed;
    }

    /// Writes the length into the first four bytes. The writer must hold exactly one frame.
    pub(super) fn end_frame(&mut self) -> Result<(), EncodeError> {
        if self.failed {
            return Err(EncodeError::FieldTooLong);
        }
        let length = i32::try_from(self.len() - 4).map_err(|_| EncodeError::FrameTooLong)?;
        self.bytes[..4].copy_from_slice(&length.to_be_bytes());
        Ok(())
    }

    /// Overwrites the correlation id. The writer must hold exactly one response frame.
    pub fn set_correlation_id(&mut self, correlation_id: i32) {
        self.bytes[4..8].copy_from_slice(&correlation_id.to_be_bytes());
    }

    pub fn into_bytes(self) -> Vec<u8> {
        self.bytes
    }

    /// Runs `write`. If it fails or writes a field that is too long, restores the writer to its
    /// previous state.
    pub(super) fn all_or_nothing(
        &mut self,
        write: impl FnOnce(&mut Self) -> Result<(), EncodeError>,
    ) -> Result<(), EncodeError> {
        let (bytes, cuts, cut_bytes) = (self.bytes.len(), self.cuts.len(), self.cut_bytes);
        let (error_codes, throttle_time_at) = (self.error_codes.len(), self.throttle_time_at);
        let mut result = write(self);
        if core::mem::take(&mut self.failed) {
            result = Err(EncodeError::FieldTooLong);
        }
        if result.is_err() {
            self.bytes.truncate(bytes);
            self.cuts.truncate(cuts);
            self.cut_bytes = cut_bytes;
            self.error_codes.truncate(error_codes);
            self.throttle_time_at = throttle_time_at;
        }
        result
    }

    /// Writes a frame: a four-byte length, then the output of `write`. The length also counts bytes
    /// that the sender splices in.
    ///
    /// # Errors
    ///
    /// Fails if `write` fails or the frame is too long. Nothing is written in that case.
    pub fn frame(
        &mut self,
        write: impl FnOnce(&mut Self) -> Result<(), EncodeError>,
    ) -> Result<(), EncodeError> {
        let (position, before) = (self.bytes.len(), self.len());
        self.all_or_nothing(|writer| {
            writer.put([0; 4]);
            write(writer)?;
            let length = writer.len() - before - 4;
            let length = i32::try_from(length).map_err(|_| EncodeError::FrameTooLong)?;
            writer.bytes[position..position + 4].copy_from_slice(&length.to_be_bytes());
            Ok(())
        })
    }

    #[inline]
    pub(super) fn put<const N: usize>(&mut self, bytes: [u8; N]) {
        self.bytes.extend_from_slice(&bytes);
    }

    #[inline]
    pub(super) fn throttle_time_ms(&mut self, millis: i32) {
        self.throttle_time_at = Some(self.bytes.len());
        self.put(millis.to_be_bytes());
    }

    /// Overwrites the throttle time of the encoded message. Does nothing if the message has no such
    /// field.
    pub fn set_throttle_time_ms(&mut self, millis: i32) {
        if let Some(at) = self.throttle_time_at {
            self.bytes[at..at + 4].copy_from_slice(&millis.to_be_bytes());
        }
    }

    #[inline]
    pub(super) fn error_code(&mut self, code: i16) {
        if code != 0 && self.error_codes.len() < ERROR_CODES_MAX {
            self.error_codes.push(code);
        }
        self.put(code.to_be_bytes());
    }

    pub(super) fn error_message(&mut self, text: Option<&str>, format: Format) {
        let cut = |text: &str| text.floor_char_boundary(ERROR_MESSAGE_BYTES_MAX);
        self.string(text.map(|text| &text[..cut(text)]), format);
    }

    /// Appends an unsigned varint.
    #[inline]
    pub fn unsigned_varint(&mut self, mut value: u32) {
        while value >= 0x80 {
            self.bytes.push(value as u8 | 0x80);
            value >>= 7;
        }
        self.bytes.push(value as u8);
    }

    /// Writes the length of an array, a byte string or records; `None` means null.
    #[inline]
    pub(super) fn length(&mut self, length: Option<usize>, format: Format) {
        let length = match length.map(i32::try_from) {
            Some(Ok(length)) => length,
            Some(Err(_)) => {
                self.failed = true;
                0
            }
            None => -1,
        };
        if format.flexible {
            self.unsigned_varint((length + 1) as u32);
        } else {
            self.put(length.to_be_bytes());
        }
    }

    #[inline]
    pub(super) fn string(&mut self, text: Option<&str>, format: Format) {
        let length = text.map_or(-1, |text| i32::try_from(text.len()).unwrap_or(i32::MAX - 1));
        if length > STRING_BYTES_MAX as i32 {
            self.failed = true;
        }
        if format.flexible {
            self.unsigned_varint((length + 1) as u32);
        } else {
            self.put((length as i16).to_be_bytes());
        }
        self.bytes.extend_from_slice(text.unwrap_or_default().as_bytes());
    }

    #[inline]
    pub(super) fn byte_string(&mut self, bytes: Option<&[u8]>, format: Format) {
        self.length(bytes.map(<[u8]>::len), format);
        self.bytes.extend_from_slice(bytes.unwrap_or_default());
    }

    #[inline]
    pub(super) fn records(&mut self, records: Option<Records<'_>>, format: Format) {
        match records {
            None => self.byte_string(None, format),
            Some(Records::Bytes(bytes)) => self.byte_string(Some(bytes), format),
            Some(Records::Cut { bytes }) => {
                self.length(Some(bytes), format);
                self.cuts.push(Cut { position: self.bytes.len(), bytes });
                self.cut_bytes += bytes;
            }
        }
    }

    /// Writes a struct preceded by a presence byte, which is -1 for null.
    #[inline]
    pub(super) fn nullable_struct<'a, T: Field<'a>>(&mut self, of: Option<&T>, format: Format) {
        match of {
            Some(value) => {
                self.put([1]);
                value.write(self, format);
            }
            None => self.put([0xff]),
        }
    }

    /// Writes a nullable struct inside a tagged field, where Kafka encodes null as 0.
    pub(super) fn nullable_tagged_struct<'a, T: Field<'a>>(
        &mut self,
        of: Option<&T>,
        format: Format,
    ) {
        match of {
            Some(_) => self.nullable_struct(of, format),
            None => self.put([0]),
        }
    }

    #[inline]
    pub(super) fn no_tagged_fields(&mut self, format: Format) {
        if format.flexible {
            self.put([0]);
        }
    }

    /// Writes a tagged field: tag, size and content. The size is known only after the content is
    /// written, so one byte is reserved for it. In the rare case of 128 bytes or more, the size
    /// needs more bytes and the content is shifted.
    pub(super) fn tagged_field(&mut self, tag: u32, write: impl FnOnce(&mut Self)) {
        self.unsigned_varint(tag);
        let start = self.bytes.len();
        self.put([0]);
        write(self);
        let mut size = self.bytes.len() - start - 1;
        if size < 0x80 {
            self.bytes[start] = size as u8;
            return;
        }
        let (mut prefix, mut length) = ([0; 5], 0);
        while size >= 0x80 {
            prefix[length] = size as u8 | 0x80;
            size >>= 7;
            length += 1;
        }
        prefix[length] = size as u8;
        self.bytes.splice(start..=start, prefix.into_iter().take(length + 1));
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    /// Writes a throttle time and an error code in a frame that fails.
    fn fail(writer: &mut Writer) {
        let result = writer.frame(|writer| {
            writer.throttle_time_ms(0);
            writer.error_code(3);
            writer.failed = true;
            Ok(())
        });
        assert_eq!(result, Err(EncodeError::FieldTooLong));
    }

    #[test]
    fn a_failed_encode_leaves_no_throttle_time_position() {
        let mut writer = Writer::new();
        fail(&mut writer);
        writer.set_throttle_time_ms(-1);
        assert!(writer.is_empty());
        writer.encoded(&[7; 8]);
        writer.set_throttle_time_ms(-1);
        assert_eq!(writer.bytes(), [7; 8]);
    }

    #[test]
    fn a_failed_encode_keeps_the_earlier_throttle_time_and_error_codes() {
        let mut writer = Writer::new();
        writer.throttle_time_ms(0);
        writer.error_code(1);
        fail(&mut writer);
        assert_eq!(writer.error_codes(), [1]);
        writer.set_throttle_time_ms(5);
        assert_eq!(writer.bytes(), [0, 0, 0, 5, 0, 1]);
    }
}
