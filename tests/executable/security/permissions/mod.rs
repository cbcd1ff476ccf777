//! The permissions of each API.
