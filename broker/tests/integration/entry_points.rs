//! Every entry point applies the same authentication and authorization.
