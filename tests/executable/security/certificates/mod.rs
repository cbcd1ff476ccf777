//! Key stores, `secure init` and the admin port.
