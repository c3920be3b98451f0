//! Request options as configuration files spell them, and the headers that follow from them.

use std::{
    collections::BTreeMap,
    num::{NonZeroU32, NonZeroU64},
    path::PathBuf,
};

use base64::{Engine as _, engine::general_purpose::STANDARD};
use http::header::{
    AUTHORIZATION, CONTENT_LENGTH, HeaderMap, HeaderName, HeaderValue, TRANSFER_ENCODING,
};
use percent_encoding::percent_decode_str;
use serde::Deserialize;
use url::Url;

use crate::{Secret, retry::Statuses};

/// Headers, credentials and retry policy of an endpoint. `docs/dataflow/http-components.md` lists the keys.
#[derive(Debug, Clone, Default, PartialEq, Eq, Deserialize)]
#[serde(default, deny_unknown_fields)]
pub struct RequestOptions {
    headers: BTreeMap<String, Secret>,
    bearer_token: Option<Secret>,
    username: Option<Secret>,
    password: Option<Secret>,
    pub(crate) ca_file: Option<PathBuf>,
    pub(crate) timeout_ms: Option<NonZeroU64>,
    pub(crate) retry_statuses: Option<Vec<Statuses>>,
    pub(crate) conflict_attempts: Option<NonZeroU32>,
}

/// A URL or an option cannot be used.
#[derive(Debug, thiserror::Error)]
#[error("{0}")]
pub struct OptionsError(pub(crate) String);

impl RequestOptions {
    /// Returns the paths of all files that the options name, so that the caller can resolve them.
    #[doc(hidden)]
    pub fn paths_mut(&mut self) -> impl Iterator<Item = &mut PathBuf> {
        let credentials = [&mut self.bearer_token, &mut self.username, &mut self.password];
        let secrets = credentials.into_iter().flatten().chain(self.headers.values_mut());
        secrets.filter_map(Secret::path_mut).chain(&mut self.ca_file)
    }

    /// Returns whether [`Self::headers`] reads files, and therefore blocks.
    pub(crate) fn reads_files(&self) -> bool {
        let credentials = [&self.bearer_token, &self.username, &self.password];
        credentials.into_iter().flatten().chain(self.headers.values()).any(Secret::is_file)
    }

    /// Returns the configured headers and credentials, with their current values.
    pub(crate) fn headers(&self, url: &Url) -> Result<HeaderMap, OptionsError> {
        let mut headers = HeaderMap::new();
        let mut add = |name: HeaderName, text: String| {
            let error = |why| OptionsError(format!("header {name} {why}"));
            if name == CONTENT_LENGTH || name == TRANSFER_ENCODING {
                return Err(error("cannot be configured"));
            }
            let mut value =
                HeaderValue::try_from(text).map_err(|_| error("contains a control character"))?;
            value.set_sensitive(true);
            headers.insert(&name, value).map_or(Ok(()), |_| Err(error("is configured twice")))
        };
        for (name, value) in &self.headers {
            let invalid = |_| OptionsError("headers: a name has an invalid character".into());
            add(name.parse().map_err(invalid)?, value.read()?)?;
        }
        if let Some(token) = &self.bearer_token {
            add(AUTHORIZATION, format!("Bearer {}", token.read()?))?;
        }
        let part = |option: &Option<Secret>, in_url: &str| match option {
            Some(secret) => secret.read().map(String::into_bytes),
            None => Ok(percent_decode_str(in_url).collect()),
        };
        let username = part(&self.username, url.username())?;
        let password = part(&self.password, url.password().unwrap_or_default())?;
        if !username.is_empty() || !password.is_empty() {
            let encoded = STANDARD.encode([username, password].join(&b':'));
            add(AUTHORIZATION, format!("Basic {encoded}"))?;
        }
        Ok(headers)
    }
}
