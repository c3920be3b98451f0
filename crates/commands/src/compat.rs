//! Support for clusters of earlier releases.

use quorate_client::{Client, Error, dataflow::definition::options_key};
use quorate_core::{Name, Revision};

/// Below feature level 8, deleting a network leaves its options entry. Deletes it, unless it was written
/// after `deleted` and so belongs to a new network of the same name.
pub(crate) async fn delete_leftover_options(
    client: &Client,
    network: &Name,
    deleted: Revision,
) -> Result<(), Error> {
    let key = options_key(network);
    if let Some(entry) = client.get(key.clone()).await?.value
        && entry.modified < deleted
    {
        let unchanged = client.transaction().when_modified_at(key.clone(), entry.modified);
        unchanged.delete(key).commit().await?;
    }
    Ok(())
}
