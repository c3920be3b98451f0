//! The components of the sample network `config/networks/visits.toml`: shop visits are parsed, joined with the products, and
//! counted by category.

use std::time::Duration;

use quorate_worker::{Components, Failure, Message, Output, Process, Record, Source};
use tokio::time::{Interval, MissedTickBehavior, interval};

/// The categories of products.
const CATEGORIES: [&str; 4] = ["books", "games", "music", "tools"];
/// How many products there are.
const PRODUCTS: u64 = 10;
/// The interval between two visits.
const VISIT_EVERY: Duration = Duration::from_millis(5);

/// Returns the components that the sample's processes run.
pub(super) fn components() -> Components {
    Components::default()
        .source("sample-shop", Shop::open)
        .process("sample-parse", || Parse)
        .process("sample-join", || Join)
        .process("sample-count", || Count)
}

fn category(product: u64) -> &'static str {
    // 10 products: 4 books, 3 games, 2 of music, 1 tool.
    let at = match product {
        0..=3 => 0,
        4..=6 => 1,
        7..=8 => 2,
        _ => 3,
    };
    CATEGORIES[at]
}

/// The source, which emits one line per visit.
struct Shop {
    visits: u64,
    ticks: Interval,
}

impl Shop {
    fn open(position: Option<&[u8]>) -> Result<Self, Failure> {
        let visits = match position {
            Some(position) => std::str::from_utf8(position)?.parse()?,
            None => 0,
        };
        let mut ticks = interval(VISIT_EVERY);
        ticks.set_missed_tick_behavior(MissedTickBehavior::Delay);
        Ok(Self { visits, ticks })
    }
}

impl Source for Shop {
    async fn next(&mut self) -> Result<Option<Record>, Failure> {
        self.ticks.tick().await;
        self.visits += 1;
        let line = format!("visit={} product={}", self.visits, self.visits % PRODUCTS);
        Ok(Some(Record::new(line).position(self.visits.to_string())))
    }
}

/// Extracts the product number from a visit line.
struct Parse;

impl Process for Parse {
    async fn handle(&mut self, message: &Message, output: &mut Output) -> Result<(), Failure> {
        let line = std::str::from_utf8(&message.data).map_err(Failure::refuse)?;
        let product = line.split_whitespace().find_map(|field| field.strip_prefix("product="));
        let product =
            product.ok_or_else(|| Failure::refuse("the line names no product"))?.to_owned();
        output.send("out", product);
        Ok(())
    }
}

/// Maps a product to its category, which becomes the message key.
struct Join;

impl Process for Join {
    async fn handle(&mut self, message: &Message, output: &mut Output) -> Result<(), Failure> {
        let product = std::str::from_utf8(&message.data).map_err(Failure::refuse)?;
        let category = category(product.parse().map_err(Failure::refuse)?);
        output.send("out", category).key(category);
        Ok(())
    }
}

/// Counts by category.
struct Count;

impl Process for Count {
    const KEEPS_STATE: bool = true;

    async fn handle(&mut self, _: &Message, output: &mut Output) -> Result<(), Failure> {
        let before = output.parsed_state::<u64>()?.unwrap_or(0);
        output.save((before + 1).to_string());
        Ok(())
    }
}
