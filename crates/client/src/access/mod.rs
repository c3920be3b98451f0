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
    convert::{access::roles, record::keyed_records},
    v1,
};

use crate::{
    call::{Call, Carried, Operation, Read, Write, rpc},
    client::Client,
};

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
    pub fn put_role(&self, name: &Name, role: Role) -> Call<PutRole> {
        Call::new(self, PutRole { name: name.clone(), role: Arc::new(role) })
    }

    /// Deletes a role. Fails with reason `PRECONDITION_FAILED` while an account has the role.
    pub fn delete_role(&self, name: &Name) -> Call<DeleteRole> {
        Call::new(self, DeleteRole { name: name.clone() })
    }

    /// Creates an account or replaces its roles. Existing tokens are kept.
    pub fn put_account(
        &self,
        name: &AccountName,
        roles: impl IntoIterator<Item = Name>,
    ) -> Call<PutAccount> {
        let roles = roles.into_iter().collect();
        Call::new(self, PutAccount { name: name.clone(), roles })
    }

    /// Deletes an account and its tokens, and closes its open streams.
    pub fn delete_account(&self, name: &AccountName) -> Call<DeleteAccount> {
        Call::new(self, DeleteAccount { name: name.clone() })
    }

    /// Adds a token to an account. Only the hash is sent, so only the holder knows the token
    /// itself. `id` identifies the token in later calls.
    pub fn add_token(&self, account: &AccountName, id: &Name, token: Token) -> Call<AddToken> {
        Call::new(self, AddToken { account: account.clone(), id: id.clone(), token })
    }

    /// Revokes a token and closes the streams that were opened with it.
    pub fn revoke_token(&self, account: &AccountName, id: &Name) -> Call<RevokeToken> {
        Call::new(self, RevokeToken { account: account.clone(), id: id.clone() })
    }

    /// Lists all roles and accounts, sorted by name.
    pub fn list_access(&self) -> Call<ListAccess> {
        Call::new(self, ListAccess)
    }

    /// Returns this client's authenticated account and its permissions.
    pub fn who_am_i(&self) -> Call<WhoAmI> {
        Call::new(self, WhoAmI)
    }
}

macro_rules! changes {
    ($(
        $(#[$doc:meta])+
        $name:ident $declared:tt $method:ident($request:ident) -> $answer:ident,
        |$this:ident, $context:ident| $message:expr;
    )+) => {$(
        $(#[$doc])+
        #[derive(Debug, Clone)]
        pub struct $name $declared

        impl Write for $name {}

        impl Operation for $name {
            type Output = ();
            rpc!(Write, access_service_client::AccessServiceClient.$method($request) -> $answer);

            fn request(&self, carried: Carried) -> v1::$request {
                let ($this, $context) = (self, carried.context);
                $message
            }

            fn read(&self, _answer: v1::$answer) -> Result<(), ConvertError> {
                Ok(())
            }
        }
    )+};
}

changes! {
    /// Creates or replaces a role.
    PutRole { name: Name, role: Arc<Role> } put_role(PutRoleRequest) -> PutRoleResponse,
    |this, context| {
        let role = Some(this.role.as_ref().into());
        v1::PutRoleRequest { name: this.name.to_string(), role, context }
    };

    /// Deletes a role.
    DeleteRole { name: Name } delete_role(DeleteRoleRequest) -> DeleteRoleResponse,
    |this, context| v1::DeleteRoleRequest { name: this.name.to_string(), context };

    /// Creates an account or replaces its roles.
    PutAccount { name: AccountName, roles: BTreeSet<Name> }
    put_account(PutAccountRequest) -> PutAccountResponse,
    |this, context| {
        let roles = this.roles.iter().map(ToString::to_string).collect();
        v1::PutAccountRequest { name: this.name.to_string(), roles, context }
    };

    /// Deletes an account.
    DeleteAccount { name: AccountName } delete_account(DeleteAccountRequest) -> DeleteAccountResponse,
    |this, context| v1::DeleteAccountRequest { name: this.name.to_string(), context };

    /// Adds a token.
    AddToken { account: AccountName, id: Name, token: Token }
    add_token(AddTokenRequest) -> AddTokenResponse,
    |this, context| {
        let (account, id) = (this.account.to_string(), this.id.to_string());
        v1::AddTokenRequest { account, id, token: Some((&this.token).into()), context }
    };

    /// Revokes a token.
    RevokeToken { account: AccountName, id: Name }
    revoke_token(RevokeTokenRequest) -> RevokeTokenResponse,
    |this, context| {
        let (account, id) = (this.account.to_string(), this.id.to_string());
        v1::RevokeTokenRequest { account, id, context }
    };
}

/// Lists roles and accounts.
#[derive(Debug, Clone)]
pub struct ListAccess;

/// All roles and accounts, by name.
#[derive(Debug, Clone, Default, PartialEq, Eq)]
#[non_exhaustive]
pub struct FoundAccess {
    /// The roles.
    pub roles: Vec<(Name, Versioned<Role>)>,
    /// The accounts.
    pub accounts: Vec<(AccountName, Versioned<Account>)>,
}

impl Read for ListAccess {}

impl Operation for ListAccess {
    type Output = FoundAccess;
    rpc!(
        Read,
        in pages,
        access_service_client::AccessServiceClient.list(ListAccessRequest) -> ListAccessResponse
    );

    fn request(&self, carried: Carried) -> v1::ListAccessRequest {
        v1::ListAccessRequest { read: Some(carried.read.into()) }
    }

    fn read(&self, answer: v1::ListAccessResponse) -> Result<FoundAccess, ConvertError> {
        Ok(FoundAccess {
            roles: values(answer.roles, "roles")?,
            accounts: values(answer.accounts, "accounts")?,
        })
    }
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

/// Reads the caller's account and permissions.
#[derive(Debug, Clone)]
pub struct WhoAmI;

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

impl Read for WhoAmI {}

impl Operation for WhoAmI {
    type Output = Caller;
    rpc!(
        Read,
        access_service_client::AccessServiceClient.who_am_i(WhoAmIRequest) -> WhoAmIResponse
    );

    fn request(&self, carried: Carried) -> v1::WhoAmIRequest {
        v1::WhoAmIRequest { read: Some(carried.read.into()) }
    }

    fn read(&self, answer: v1::WhoAmIResponse) -> Result<Caller, ConvertError> {
        let permission = |text: &String| {
            text.parse::<Permission>()
                .map_err(|error| ConvertError::new("permissions", error.to_string()))
        };
        Ok(Caller {
            account: AccountName::new(&answer.account).ok(),
            is_unlimited: answer.unlimited,
            roles: roles(answer.roles)?,
            permissions: answer.permissions.iter().map(permission).collect::<Result<_, _>>()?,
        })
    }
}
