//! Runs a story with TLS, as the tenant `shop` with the role that the security page advises, beside the tenant `ads`.
//!
//! The story's names get the tenant's prefix, and its output must not change otherwise. So it shows nothing of `ads`.

use std::{fs, path::Path};

use anyhow::{Context, Result, ensure};
use quorate_testkit::internal::DEADLINE;

use super::{PROFILE, Story};
use crate::pages::root;

/// The names in stories, and the tenant's names for them.
const NAMES: [(&str, &str); 9] = [
    ("greet", "shop/greet"),
    (" mode", " shop/mode"),
    ("offset/", "shop/offset/"),
    ("backup", "shop-backup"),
    ("clickstream", "shop-clickstream"),
    ("carts", "shop-carts"),
    ("w1", "shop-w1"),
    ("w2", "shop-w2"),
    ("gpus", "batch"),
];
/// The commands that an operator types for the tenant. A tenant's `status` lacks the line about the voters.
const OF_OPERATORS: [&str; 4] =
    ["quorate status", "quorate pool create", "quorate pool set", "quorate settings"];
/// What the other tenant has. Its network needs no resources, which would count in the fair share of all workers.
const NEIGHBOR: &str = "quorate kv put ads/greeting secret
    echo 'processes = [{ id = \"in\", component = \"clicks\" }]' > ads-clicks.toml
    quorate network apply ads-clicks.toml";

/// Returns the command with which the security page creates the role `shop`.
///
/// # Errors
/// Fails if the page does not have it.
pub fn advised_role() -> Result<String> {
    let page = fs::read_to_string(root().join("docs/operations/security.md"))?;
    let mut blocks = page.split("```").map(str::trim);
    let found = blocks.find(|it| it.starts_with("quorate role set shop"));
    Ok(found.context("the security page advises no role")?.to_owned())
}

impl Story {
    /// Creates both tenants in the cluster that has printed `welcome`, and continues as `shop`.
    pub(super) fn become_tenant(&mut self, welcome: &[String]) -> Result<()> {
        let admin = welcome.iter().find_map(|line| line.trim().strip_prefix(PROFILE));
        let admin = admin.context("the cluster names no profile")?;
        let dir = Path::new(admin).parent().context("a profile is in a folder")?.display();
        self.environment.push(("QUORATE_PROFILE", admin.to_owned()));
        self.await_setup()?;

        for tenant in ["shop", "ads"] {
            self.prepare(&advised_role()?.replace("shop", tenant))?;
            self.prepare(&format!("quorate account set {tenant} --role {tenant}"))?;
            self.prepare(&format!("quorate certificate client {tenant} --dir {dir}"))?;
        }
        self.prepare("quorate pool create ads --capacity gpu=1")?;
        self.prepare(&format!("cd {dir}; {PROFILE}{dir}/ads.toml; {NEIGHBOR}"))?;
        self.environment.push(("QUORATE_PROFILE", format!("{dir}/shop.toml")));

        let networks = self.folder.path().join("config/networks");
        fs::rename(networks.join("clickstream.toml"), networks.join("shop-clickstream.toml"))?;
        for (told, own) in NAMES {
            self.typed_as.push((told.to_owned(), own.to_owned()));
            self.shown_as.push((own.to_owned(), told.to_owned()));
        }
        // The longer names would wrap this table.
        self.typed_as.push(("balance --dry-run".to_owned(), "balance --dry-run --wide".to_owned()));
        // Changes and sessions name their account.
        self.shown_as.push((" shop: ".to_owned(), " ".to_owned()));

        let tls = format!("--cacert {dir}/ca.pem --cert {dir}/shop.pem --key {dir}/shop.key");
        self.typed_as.push(("curl -s".to_owned(), format!("curl --proto-default https {tls} -s")));
        self.typed_as.push(("-plaintext".to_owned(), tls));
        self.typed_as
            .extend(OF_OPERATORS.map(|it| (it.to_owned(), format!("{PROFILE}{admin}; {it}"))));
        Ok(())
    }

    fn prepare(&self, script: &str) -> Result<()> {
        let mut terminal = self.type_in(&format!("set -e; {script}"))?;
        let shown = terminal.rest(std::time::Instant::now() + DEADLINE)?;
        ensure!(terminal.ended(DEADLINE)?.success(), "{script}: {shown:#?}");
        Ok(())
    }
}
