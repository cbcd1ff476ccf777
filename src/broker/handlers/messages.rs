//! Takes requests and answers apart, and puts the nested arrays of responses together.

use crate::protocol::Array;

/// Decodes the body of a frame, or makes the handler disconnect the client. `$name` is the API's
/// name with its article, for the log.
macro_rules! decode {
    ($frame:ident, $request:ident, $name:literal) => {{
        use $crate::protocol::Message as _;
        let Ok(request) = $request::decode($frame.body, $frame.version) else {
            return Handled::Close(concat!($name, " request that cannot be decoded"));
        };
        request
    }};
}

/// The content of an answer. The question determines its variant, so any other is a bug.
macro_rules! answer_of {
    ($answer:expr, $variant:path) => {
        match $answer {
            $variant(content) => content,
            other => unreachable!("{other:?} came in place of {}", stringify!($variant)),
        }
    };
}

/// Builds one element of a response for each of `parents`, with the list at the same index.
pub(crate) fn nest<'a, P, C, T>(
    parents: impl IntoIterator<Item = P>,
    lists: &'a [Vec<C>],
    mut element: impl FnMut(P, Array<'a, C>) -> T,
) -> Vec<T> {
    parents.into_iter().zip(lists).map(|(parent, list)| element(parent, list.into())).collect()
}
