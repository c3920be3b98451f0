//! The HTTP client behind the HTTP sink and the alert webhook.
