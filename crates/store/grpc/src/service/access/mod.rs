//! `AccessService`: roles, accounts and tokens.

pub(crate) mod quotas;
pub(crate) mod tokens;

use std::collections::BTreeSet;

use quorate_core::{
    AccessChange, Account, AccountName, Command, Key, RecordValue as _, Role, State, Token,
};
use quorate_proto::{
    ConvertError,
    convert::{
        self, Header,
        access::{account_name, roles},
    },
    v1::{self, access_service_server::AccessService},
};
use tonic::{Request, Response, Status, async_trait};

use super::{
    call::{
        caller::Caller,
        read::Reader,
        write::{Sender, Writer},
    },
    streams::lists,
};

/// Implements `AccessService`.
pub(super) struct Access {
    pub(super) reader: Reader,
    pub(super) writer: Writer,
}

impl Access {
    async fn change(
        &self,
        change: AccessChange,
        context: Option<v1::WriteContext>,
        caller: Caller,
    ) -> Result<Option<v1::ResponseHeader>, Status> {
        let sender = Sender::new(context, &change, caller)?;
        let (header, _): (Header, _) =
            self.writer.commit(Command::SetAccess(change), &sender).await?;
        Ok(Some(header.into()))
    }
}

#[async_trait]
impl AccessService for Access {
    async fn put_role(
        &self,
        request: Request<v1::PutRoleRequest>,
    ) -> Result<Response<v1::PutRoleResponse>, Status> {
        let (request, caller) = self.writer.open(request);
        let name = convert::name(&request.name, "name")?;
        let role = request.role.unwrap_or_default();
        let role = Role::try_from(role).map_err(|error| error.within("role"))?;
        let change = AccessChange::PutRole { name, role };
        let header = self.change(change, request.context, caller).await?;
        Ok(Response::new(v1::PutRoleResponse { header }))
    }

    async fn delete_role(
        &self,
        request: Request<v1::DeleteRoleRequest>,
    ) -> Result<Response<v1::DeleteRoleResponse>, Status> {
        let (request, caller) = self.writer.open(request);
        let change = AccessChange::DeleteRole { name: convert::name(&request.name, "name")? };
        let header = self.change(change, request.context, caller).await?;
        Ok(Response::new(v1::DeleteRoleResponse { header }))
    }

    async fn put_account(
        &self,
        request: Request<v1::PutAccountRequest>,
    ) -> Result<Response<v1::PutAccountResponse>, Status> {
        let (request, caller) = self.writer.open(request);
        let (name, roles) = (account_name(&request.name, "name")?, roles(request.roles)?);
        // Without TLS nobody can authenticate, so nobody could undo it.
        if name == AccountName::anonymous() && roles.is_empty() && caller.identity.is_anonymous() {
            let rule = "must not be empty for anonymous unless you authenticate, or you would lock yourself out";
            return Err(ConvertError::new("roles", rule).into());
        }
        let change = AccessChange::PutAccount { name, roles: roles.into_iter().collect() };
        let header = self.change(change, request.context, caller).await?;
        Ok(Response::new(v1::PutAccountResponse { header }))
    }

    async fn delete_account(
        &self,
        request: Request<v1::DeleteAccountRequest>,
    ) -> Result<Response<v1::DeleteAccountResponse>, Status> {
        let (request, caller) = self.writer.open(request);
        let change = AccessChange::DeleteAccount { name: account_name(&request.name, "name")? };
        let header = self.change(change, request.context, caller).await?;
        Ok(Response::new(v1::DeleteAccountResponse { header }))
    }

    async fn add_token(
        &self,
        request: Request<v1::AddTokenRequest>,
    ) -> Result<Response<v1::AddTokenResponse>, Status> {
        let (request, caller) = self.writer.open(request);
        let token = request.token.ok_or_else(|| ConvertError::new("token", "required"))?;
        let token = Token::try_from(token).map_err(|error| error.within("token"))?;
        let account = account_name(&request.account, "account")?;
        let change =
            AccessChange::AddToken { account, id: convert::name(&request.id, "id")?, token };
        let header = self.change(change, request.context, caller).await?;
        Ok(Response::new(v1::AddTokenResponse { header }))
    }

    async fn revoke_token(
        &self,
        request: Request<v1::RevokeTokenRequest>,
    ) -> Result<Response<v1::RevokeTokenResponse>, Status> {
        let (request, caller) = self.writer.open(request);
        let account = account_name(&request.account, "account")?;
        let change = AccessChange::RemoveToken { account, id: convert::name(&request.id, "id")? };
        let header = self.change(change, request.context, caller).await?;
        Ok(Response::new(v1::RevokeTokenResponse { header }))
    }

    async fn list(
        &self,
        request: Request<v1::ListAccessRequest>,
    ) -> Result<Response<v1::ListAccessResponse>, Status> {
        lists::whole(&self.reader, request.get_ref().read, request).await
    }

    async fn who_am_i(
        &self,
        request: Request<v1::WhoAmIRequest>,
    ) -> Result<Response<v1::WhoAmIResponse>, Status> {
        let (request, caller) = self.reader.open(request);
        // Unchecked, so that a client with a certificate but no account learns which account it
        // needs.
        let (view, header) = self.reader.unchecked_view(request.read, &caller).await?;
        let who = caller.identity.attribution(&view.state)?;
        let limited = who.as_ref().filter(|who| who.is_limited);
        let account = limited.and_then(|who| view.state.account(&who.account));
        let account = account.cloned().unwrap_or_default();
        Ok(Response::new(v1::WhoAmIResponse {
            header: Some(header.into()),
            unlimited: limited.is_none(),
            account: who.map(|who| who.account.to_string()).unwrap_or_default(),
            roles: account.roles.iter().map(ToString::to_string).collect(),
            permissions: permissions(&view.state, &account),
        }))
    }
}

/// Returns the permissions of all the account's roles, sorted and deduplicated.
fn permissions(state: &State, account: &Account) -> Vec<String> {
    let roles = account.roles.iter().map(Key::of::<Role>);
    let roles = roles.filter_map(|key| Role::of(&state.get(&key)?.value));
    let all: BTreeSet<_> = roles.flat_map(|role| &role.permissions).collect();
    all.into_iter().map(ToString::to_string).collect()
}
