//! Configuration that every copy reads from memory and that changes without a restart.
//!
//! `cargo run --example live_config`. In a service with a client address, an operator changes it with
//! `quorate kv put tuning '{"batch": 500}'`.

#![expect(clippy::print_stdout, reason = "an example shows what happens")]

use quorate::Node;
use serde::Deserialize;

#[derive(Debug, Deserialize)]
#[serde(default, deny_unknown_fields)]
struct Tuning {
    batch: u32,
}

impl Default for Tuning {
    fn default() -> Self {
        Self { batch: 100 }
    }
}

#[tokio::main]
async fn main() -> Result<(), quorate::Error> {
    let node = Node::temporary().await?;
    let client = node.client();

    let mut tuning = client.follow::<Tuning>("tuning").await?;
    println!("batch is {}", tuning.get().batch);

    // An invalid value is logged and ignored.
    client.put("tuning", r#"{"batch": "many"}"#).await?;
    client.put("tuning", r#"{"batch": 500}"#).await?;
    let changed = tuning.changed().await?;
    println!("batch is {}", changed.batch);
    assert_eq!(changed.batch, 500);

    node.shutdown().await;
    Ok(())
}

#[test]
fn it_runs() {
    main().expect("the example succeeds");
}
