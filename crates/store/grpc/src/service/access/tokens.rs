//! `TokenService`: when tokens were last used.

use std::sync::Arc;

use quorate_core::{Account, KeyRange, Kind, Need};
use quorate_proto::{
    convert::Consistency,
    v1::{self, token_service_server::TokenService},
};
use quorate_replica::security::TokenUses;
use tonic::{Request, Response, Status, async_trait};

use crate::service::call::read::Reader;

/// Implements `TokenService`.
pub(crate) struct Tokens {
    pub(crate) reader: Reader,
    pub(crate) uses: Arc<TokenUses>,
}

#[async_trait]
impl TokenService for Tokens {
    async fn list_uses(
        &self,
        request: Request<v1::ListTokenUsesRequest>,
    ) -> Result<Response<v1::ListTokenUsesResponse>, Status> {
        let ((_, caller), needs) =
            (self.reader.open(request), [Need::read(KeyRange::all(Kind::Account))]);
        let (view, header) =
            self.reader.view(Some(Consistency::Local.into()), &caller, &needs).await?;
        let mut response = v1::ListTokenUsesResponse::default();
        (response.header, response.since_ms) = (Some(header.into()), self.uses.since_ms);
        for (name, account) in view.state.all::<Account>() {
            response.uses.extend(account.tokens.iter().filter_map(|(id, token)| {
                let mut used =
                    v1::TokenUse { used_ms: self.uses.last_ms(token)?, ..Default::default() };
                (used.account, used.id) = (name.to_string(), id.to_string());
                Some(used)
            }));
        }
        Ok(Response::new(response))
    }
}
