//! What a network says for its workers: configuration, ports and sharing.

use std::{collections::BTreeSet, path::Path};

use quorate_client::dataflow::network_file::{Format, parse_definition};
use quorate_testkit::internal::{DEADLINE, until};
use quorate_worker::{Caller, CallerOptions, Components, Failure, Message, Output, Process};

use crate::{Cluster, name};

const NETWORK: &str = r#"
    [[processes]]
    id = "sort"
    component = "sort"
    config = { least = 100 }
    [[processes]]
    id = "low"
    component = "answer"
    config = "low"
    [[processes]]
    id = "high1"
    component = "answer"
    config = "high1"
    [[processes]]
    id = "high2"
    component = "answer"
    config = "high2"

    [[connections]]
    from = "sort"
    to = "low"
    [[connections]]
    from = "sort"
    to = "high1"
    port = "high"
    share = "key"
    [[connections]]
    from = "sort"
    to = "high2"
    port = "high"
    share = "key"
"#;

/// Sends numbers from a least one on through another port.
struct Sort {
    least: u64,
}

impl Process for Sort {
    async fn handle(&mut self, message: &Message, output: &mut Output) -> Result<(), Failure> {
        let number: u64 = std::str::from_utf8(&message.data)?.parse()?;
        let port = if number >= self.least { "high" } else { "out" };
        output.send(port, message.data.clone()).key(message.data.clone());
        Ok(())
    }
}

/// Answers with its configuration.
struct Answer(String);

impl Process for Answer {
    async fn handle(&mut self, _: &Message, output: &mut Output) -> Result<(), Failure> {
        output.answer(self.0.clone());
        Ok(())
    }
}

#[tokio::test(flavor = "multi_thread")]
#[ignore = "slow"]
async fn outputs_are_routed_by_the_configured_ports_and_keys() {
    let mut cluster = Cluster::start().await;
    let read = |text: &str| parse_definition(text, Format::Toml, Path::new("net.toml")).unwrap();
    let net = name("net");
    cluster.client.apply_definition(&net, read(NETWORK)).await.unwrap();
    let components = Components::default()
        .configured_process("sort", |config| Sort { least: config["least"].as_u64().unwrap() })
        .configured_process("answer", |config| Answer(config.as_str().unwrap().to_owned()));
    cluster.worker("w1", components);
    let sort = name("sort");
    let caller = Caller::new(&cluster.client, &net, &sort, CallerOptions::default());
    let caller = caller.await.unwrap();
    let ask = async |number: u64| caller.request("", number.to_string(), DEADLINE).await.unwrap();
    assert_eq!(ask(99).await, "low");
    let mut answered = BTreeSet::new();
    for number in 100..120 {
        let answer = ask(number).await;
        assert_eq!(ask(number).await, answer, "equal keys go the same way");
        answered.insert(answer);
    }
    assert_eq!(answered.iter().map(|it| &it[..]).collect::<Vec<_>>(), [b"high1", b"high2"]);

    // A process that is configured otherwise begins anew.
    let changed = read(&NETWORK.replace("least = 100", "least = 200"));
    cluster.client.apply_definition(&net, changed).await.unwrap();
    until("the new configuration applies", async || ask(150).await == "low").await;
    cluster.end().await;
}
