//! Role-based access control (RBAC): roles, accounts and tokens.

pub mod quotas;
pub mod security;
pub(crate) mod token_file;
pub(crate) mod tokens;

use std::{collections::BTreeSet, sync::Arc};

use quorate_core::{
    Account, AccountName, Key, Name, Permission, RecordValue, Role, Token, Versioned,
};
use quorate_proto::{
    ConvertError,
    convert::{access::roles, record::keyed_records, texts},
    rpc::access,
    v1,
};

use crate::{call::Call, client::Client};

impl Client {
    /// Creates a role or replaces its permissions.
    ///
    /// ```no_run
    /// # async fn example(client: quorate_client::Client) -> Result<(), Box<dyn std::error::Error>> {
    /// use quorate_core::{AccountName, Name, Role};
    ///
    /// let (role, account) = (Name::new("orders")?, AccountName::new("web")?);
    /// let permissions = ["write keys:orders/*".parse()?].into();
    /// client.put_role(&role, Role { permissions }).await?;
    /// client.put_account(&account, [role]).await?;
    /// # Ok(())
    /// # }
    /// ```
    pub fn put_role(&self, name: &Name, role: Role) -> Call<access::PutRole> {
        let role = Some((&role).into());
        let request = v1::PutRoleRequest { name: name.to_string(), role, context: None };
        Call::write(self, access::PutRole(request))
    }

    /// Deletes a role. Fails with reason `PRECONDITION_FAILED` while an account has the role.
    pub fn delete_role(&self, name: &Name) -> Call<access::DeleteRole> {
        let request = v1::DeleteRoleRequest { name: name.to_string(), context: None };
        Call::write(self, access::DeleteRole(request))
    }

    /// Creates an account or replaces its roles. Existing tokens are kept.
    pub fn put_account(
        &self,
        name: &AccountName,
        roles: impl IntoIterator<Item = Name>,
    ) -> Call<access::PutAccount> {
        let roles = texts(BTreeSet::from_iter(roles));
        let request = v1::PutAccountRequest { name: name.to_string(), roles, context: None };
        Call::write(self, access::PutAccount(request))
    }

    /// Deletes an account and its tokens, and closes its open streams.
    pub fn delete_account(&self, name: &AccountName) -> Call<access::DeleteAccount> {
        let request = v1::DeleteAccountRequest { name: name.to_string(), context: None };
        Call::write(self, access::DeleteAccount(request))
    }

    /// Adds a token to an account. Only the hash is sent, so only the holder knows the token
    /// itself. `id` identifies the token in later calls.
    pub fn add_token(
        &self,
        account: &AccountName,
        id: &Name,
        token: Token,
    ) -> Call<access::AddToken> {
        let request = v1::AddTokenRequest {
            account: account.to_string(),
            id: id.to_string(),
            token: Some((&token).into()),
            context: None,
        };
        Call::write(self, access::AddToken(request))
    }

    /// Revokes a token and closes the streams that were opened with it.
    pub fn revoke_token(&self, account: &AccountName, id: &Name) -> Call<access::RevokeToken> {
        let account = account.to_string();
        let request = v1::RevokeTokenRequest { account, id: id.to_string(), context: None };
        Call::write(self, access::RevokeToken(request))
    }

    /// Lists all roles and accounts, sorted by name.
    pub fn list_access(&self) -> Call<access::List, FoundAccess> {
        Call::read(self, access::List(Default::default())).decode(found_access).in_pages()
    }

    /// Returns this client's authenticated account and its permissions.
    pub fn who_am_i(&self) -> Call<access::WhoAmI, Caller> {
        Call::read(self, access::WhoAmI(Default::default())).decode(caller)
    }
}

/// All roles and accounts, by name.
#[derive(Debug, Clone, Default, PartialEq, Eq)]
#[non_exhaustive]
pub struct FoundAccess {
    /// The roles.
    pub roles: Vec<(Name, Versioned<Role>)>,
    /// The accounts.
    pub accounts: Vec<(AccountName, Versioned<Account>)>,
}

/// A client's identity and permissions, as the cluster sees them.
#[derive(Debug, Clone, Default, PartialEq, Eq)]
#[non_exhaustive]
pub struct Caller {
    /// The account. `None` if the client presented neither a certificate nor a token.
    pub account: Option<AccountName>,
    /// Whether the caller has all permissions.
    pub is_unlimited: bool,
    /// The account's roles.
    pub roles: Vec<Name>,
    /// The permissions that the roles grant.
    pub permissions: Vec<Permission>,
}

fn found_access(response: v1::ListAccessResponse) -> Result<FoundAccess, ConvertError> {
    let roles = values(response.roles, "roles")?;
    Ok(FoundAccess { roles, accounts: values(response.accounts, "accounts")? })
}

/// A typed record with its id.
type Found<T> = (<T as RecordValue>::Id, Versioned<T>);

/// Decodes records that must all be of kind `T`.
fn values<T: RecordValue + Clone>(
    records: Vec<v1::Record>,
    field: &str,
) -> Result<Vec<Found<T>>, ConvertError> {
    let read = |(key, record): (Key, Arc<Versioned<_>>)| {
        let Versioned { created, modified, version, value } = &*record;
        let value = T::of(value)?.clone();
        let (created, modified, version) = (*created, *modified, *version);
        Some((key.id::<T>()?, Versioned { created, modified, version, value }))
    };
    let found = keyed_records(records, field)?.into_iter().map(read).collect::<Option<_>>();
    found.ok_or_else(|| ConvertError::new(field, "unexpected record kind"))
}

fn caller(response: v1::WhoAmIResponse) -> Result<Caller, ConvertError> {
    let permission = |text: &String| {
        text.parse::<Permission>()
            .map_err(|error| ConvertError::new("permissions", error.to_string()))
    };
    Ok(Caller {
        account: AccountName::new(&response.account).ok(),
        is_unlimited: response.unlimited,
        roles: roles(response.roles)?,
        permissions: response.permissions.iter().map(permission).collect::<Result<_, _>>()?,
    })
}
