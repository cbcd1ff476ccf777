//! The APIs for ACLs, SCRAM users and delegation tokens.
