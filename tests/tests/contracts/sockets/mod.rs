//! The contracts that the simulator cannot check, since they depend on TLS, HTTP, HTTP/2 connections,
//! files or threads. They run on real clocks, and only `tests/run --all` includes them.

mod access;
mod call;
mod cluster;
mod dataflow;
mod etcd;
mod http;
mod registry;
mod secured;
mod streams;
