//! The SASL mechanisms.
