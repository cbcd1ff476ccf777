//! Macros by which handlers take requests and answers apart.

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
