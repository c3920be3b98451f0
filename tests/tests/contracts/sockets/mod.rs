//! The contracts that the simulator cannot check, since they depend on TLS, HTTP, HTTP/2 connections,
//! files or threads. They run on real clocks, and only `tests/run --all` includes them.

mod access;
mod calls;
mod cluster;
mod definitions;
mod etcd;
mod http;
mod lists;
mod overload;
mod permissions;
mod plans;
mod restore;
mod revocation;
mod roles;
mod secured;
mod security;
mod shutdown;
mod tenants;
mod webhook;
