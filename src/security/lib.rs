//! TLS, key stores and SASL mechanisms.
