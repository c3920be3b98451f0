//! The implementations of the commands, one module per command group.
//!
//! A command calls the client library and passes the result to the output layer. It owns neither
//! parsing nor formatting.

mod access;
mod balance;
mod bench;
mod bulk;
mod certificate;
mod changes;
mod choose;
mod completions;
mod config;
mod connection;
mod contact;
mod decisions;
mod events;
mod follow;
mod health;
mod history;
mod import;
mod input;
mod internal_keys;
mod kv;
mod leased;
mod lock;
mod member;
mod messages;
mod network;
mod plan;
mod policies;
mod pool;
mod quota;
mod recover;
mod reshape;
mod scale;
mod serve;
mod session;
mod settings;
mod shards;
mod sidecar;
mod snapshot;
mod state;
mod status;
mod top;
mod txn;
mod unlimited;
mod views;
mod watch;
mod wildcard;
mod worker;

use std::process::ExitCode;

use anyhow::Result;

use crate::{
    args::{Cli, Command, NetworkCommand},
    context::Context,
    dev,
    failure::Failure,
    output::Format,
    profile,
    signals::until_stopped,
};

/// Runs the command and returns its exit code.
///
/// # Errors
/// Fails with a [`Failure`], which carries an exit code, or with any local error.
pub(crate) async fn run(mut cli: Cli) -> Result<ExitCode> {
    if cli.command.contacts_coordinators() {
        profile::fill(&mut cli.global)?;
    }
    let context = Context::new(cli.global)?;
    let result = dispatch(&context, cli.command).await;
    context.close().await;
    result
}

async fn dispatch(context: &Context, command: Command) -> Result<ExitCode> {
    let makes_file = matches!(command, Command::Network(NetworkCommand::Get { .. }));
    if context.output.format == Format::Toml && !makes_file {
        let message = "--output toml is for `network get`, which prints a network as a file";
        return Err(Failure::usage(message.to_owned()).into());
    }
    wildcard::check_command(context, &command).await?;
    let done = match command {
        // These exit with the code of the command that they run.
        Command::Lock(args) => return lock::run(context, args).await,
        Command::Pool(command) => return pool::run(context, command).await,
        Command::Sidecar(args) => return sidecar::run(context, args).await,
        // Exits with 1 if an alert is critical.
        Command::Health => return health::run(context).await,
        Command::Dev(args) => dev::run(context, args).await,
        Command::Serve(args) => serve::run(args).await,
        Command::Config(command) => config::run(context, command),
        Command::Certificate(command) => certificate::run(context, command),
        Command::Status(args) => status::run(context, &args).await,
        Command::Member(command) => member::run(context, command).await,
        Command::Kv(command) => kv::run(context, command).await,
        Command::Watch(args) => until_stopped(watch::run(context, args)).await,
        Command::History(args) => history::run(context, args).await,
        Command::Events(args) if args.follow => until_stopped(events::run(context, args)).await,
        Command::Events(args) => events::run(context, args).await,
        Command::Shards(command) => shards::run(context, command).await,
        Command::Network(command) => network::run(context, command).await,
        Command::Partition(command) => network::run_partition(context, command).await,
        Command::Connection(command) => connection::run(context, command).await,
        Command::Worker(command) => worker::run(context, command).await,
        Command::Allocation(command) => pool::run_allocation(context, command).await,
        Command::Balance(args) => balance::run(context, args).await,
        Command::Settings(command) => settings::run(context, command).await,
        Command::Quota(command) => quota::run(context, command).await,
        Command::Maintenance { switch } => settings::maintenance(context, switch).await,
        Command::Snapshot(command) => snapshot::run(context, command).await,
        Command::Recover(args) => recover::run(context, args).await,
        Command::Choose(args) => choose::run(context, args).await,
        Command::Import(command) => import::run(context, command).await,
        Command::Locks(args) => lock::list(context, args).await,
        Command::Session(command) => session::run(context, command).await,
        Command::Role(command) => access::run_role(context, command).await,
        Command::Account(command) => access::run_account(context, command).await,
        Command::Whoami => access::whoami(context).await,
        Command::Bench(command) => bench::run(context, command).await,
        Command::Completions { shell } => completions::run(context, shell),
    };
    done.map(|()| ExitCode::SUCCESS)
}
