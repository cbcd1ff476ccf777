//! Authorization of administration, forwarding and the controller listener.
