//! NATS JetStream as a source and a sink, through [`async_nats::jetstream`].
