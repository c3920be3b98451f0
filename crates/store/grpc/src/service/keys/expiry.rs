//! `ExpiryService`: entries with a time to live.

use quorate_core::{
    Key, KeyRange, Need, Transaction,
    internal::expiry::{Ttls, expires_at_ms, validate_ttl},
};
use quorate_proto::{
    ConvertError, ErrorDetails,
    convert::transaction::{PutKeys, put_response, transaction_response},
    v1::{self, expiry_service_server::ExpiryService},
};
use tonic::{Request, Response, Status, async_trait};

use super::store::{PUT, Store};
use crate::service::call::write::Sender;

#[async_trait]
impl ExpiryService for Store {
    async fn put(
        &self,
        request: Request<v1::ExpiringPutRequest>,
    ) -> Result<Response<v1::PutResponse>, Status> {
        let (request, caller) = self.writer.open(request);
        let v1::ExpiringPutRequest { key, value, return_previous, session, ttl_ms, .. } = request;
        let put = v1::PutRequest { key, value, return_previous, session, context: None };
        let (transaction, mut ttls) = (Transaction::try_from(put)?, Ttls::default());
        validate_ttl(ttl_ms, transaction.success.first())
            .map_err(|rule| ConvertError::new("ttl_ms", rule))?;
        ttls.success.push(ttl_ms);
        let sender = Sender::new(request.context, &(&transaction, &ttls), caller)?;
        let keys = PutKeys::of(&transaction);
        self.reserve_reply(&transaction, &sender.caller).await?;
        let (header, reply) =
            self.writer.transaction_as(transaction, |it| ttls.command(it), PUT, &sender).await?;
        Ok(Response::new(put_response(header, &keys, &reply)))
    }

    async fn transaction(
        &self,
        request: Request<v1::ExpiringTransactionRequest>,
    ) -> Result<Response<v1::TransactionResponse>, Status> {
        let (request, caller) = self.writer.open(request);
        let v1::ExpiringTransactionRequest { preconditions, success, failure, guards, .. } =
            request;
        let plain =
            v1::TransactionRequest { preconditions, success, failure, guards, context: None };
        let (transaction, mut ttls) = (Transaction::try_from(plain)?, Ttls::default());
        (ttls.success, ttls.failure) = (request.success_ttl_ms, request.failure_ttl_ms);
        ttls.validate(&transaction).map_err(ErrorDetails::from)?;
        let sender = Sender::new(request.context, &(&transaction, &ttls), caller)?;
        let keys = PutKeys::of(&transaction);
        self.reserve_reply(&transaction, &sender.caller).await?;
        let view = self.writer.view_at_level(&sender).await?;
        let command = move |it| match request.keep_lifetimes {
            true => ttls.update(it, &view.state),
            false => ttls.command(it),
        };
        let (header, reply) = self.writer.transaction_as(transaction, command, "", &sender).await?;
        Ok(Response::new(transaction_response(header, &keys, &reply)))
    }

    async fn get(
        &self,
        request: Request<v1::GetExpiryRequest>,
    ) -> Result<Response<v1::GetExpiryResponse>, Status> {
        let (request, caller) = self.reader.open(request);
        let key = request.key.ok_or_else(|| ConvertError::new("key", "is required"))?;
        let key = Key::try_from(key).map_err(|error| error.within("key"))?;
        let needs = [Need::read(KeyRange::Single(key.clone()))];
        let (view, header) = self.reader.view(request.read, &caller, &needs).await?;
        Ok(Response::new(v1::GetExpiryResponse {
            header: Some(header.into()),
            expires_at_ms: expires_at_ms(&view.state, &key).unwrap_or(0),
        }))
    }
}
