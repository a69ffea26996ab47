//! Azure Blob Storage. The bucket is a container, and its storage account comes from the environment.

use std::sync::Arc;

use http::{HeaderValue, StatusCode, Uri};
use object_store::azure::{AzureConfigKey as Key, MicrosoftAzure, MicrosoftAzureBuilder};

use super::{
    BucketOptions, address,
    bucket::{BucketAction, CloudObjectStore, retries, unusable},
    checked::CheckedCredentialProvider,
    client::{CloudHttpClient, TrustedCas},
    options::{EnvVarLookup, first_set},
    rejection::CloudErrorResponse,
};
use crate::{ArchiveError, BucketLocation};

const CONNECTION_STRING: &str = "AZURE_STORAGE_CONNECTION_STRING";
const ACCOUNTS: [&str; 2] = ["AZURE_STORAGE_ACCOUNT_NAME", "AZURE_STORAGE_ACCOUNT"];
const KEYS: [&str; 3] = [
    "AZURE_STORAGE_ACCOUNT_KEY",
    "AZURE_STORAGE_ACCESS_KEY",
    "AZURE_STORAGE_KEY",
];
const SAS_TOKENS: [&str; 2] = ["AZURE_STORAGE_SAS_TOKEN", "AZURE_STORAGE_SAS_KEY"];

pub(super) fn open(
    location: &BucketLocation,
    options: &BucketOptions,
    variable: EnvVarLookup<'_>,
) -> Result<CloudObjectStore<MicrosoftAzure>, ArchiveError> {
    let (account, endpoint) = account(options, variable)?;
    let builder = MicrosoftAzureBuilder::new()
        .with_account(account)
        .with_container_name(&location.bucket)
        .with_endpoint(endpoint.clone())
        .with_retry(retries());
    let http = CloudHttpClient::new(TrustedCas::SYSTEM)?;
    let (issuing, origin) = with_credentials(builder.clone(), options, variable, &http)?;
    // Only a store that was built has a provider. The error could quote a part of a key.
    let issuing = issuing.build().map_err(|_| {
        ArchiveError::permanent(format!(
            "{origin} has no valid key or SAS token: copy it again from the storage account"
        ))
    })?;
    let checked = CheckedCredentialProvider {
        provider: Arc::clone(issuing.credentials()),
        origin: origin.to_owned(),
    };
    let store = builder
        .with_http_connector(http)
        .with_credentials(Arc::new(checked))
        .build();
    CloudObjectStore::new(
        store.map_err(|error| unusable(location, &error))?,
        location,
        &endpoint,
        explain,
    )
}

/// A field of the connection string, with the name of that variable.
fn field(variable: EnvVarLookup<'_>, name: &str) -> Option<(&'static str, String)> {
    let text = variable(CONNECTION_STRING)?;
    let mut fields = text.split(';').filter_map(|field| field.split_once('='));
    let (_, value) = fields.find(|(known, _)| known.trim().eq_ignore_ascii_case(name))?;
    Some((CONNECTION_STRING, value.trim().to_owned()))
}

/// The name of the storage account, and its URL.
fn account(options: &BucketOptions, variable: EnvVarLookup<'_>) -> Result<(String, String), ArchiveError> {
    let (origin, account) = first_set(variable, &ACCOUNTS)
        .or_else(|| field(variable, "AccountName"))
        .or_else(|| account_of_endpoint(variable))
        .ok_or_else(|| {
            ArchiveError::permanent(format!(
                "the storage account of the Azure container is not known: set {}",
                ACCOUNTS[0]
            ))
        })?;
    if !is_account(&account) {
        return Err(ArchiveError::permanent(format!(
            "{origin} does not have the name of a storage account: give 3 to 24 lowercase letters and digits"
        )));
    }
    let endpoint = if let Some(endpoint) = options.endpoint(variable, &["AZURE_STORAGE_ENDPOINT"])? {
        endpoint
    } else {
        let suffix = field(variable, "EndpointSuffix")
            .map_or_else(|| "core.windows.net".to_owned(), |(_, suffix)| suffix);
        let url = field(variable, "BlobEndpoint")
            .map_or_else(|| format!("https://{account}.blob.{suffix}"), |(_, url)| url);
        address::endpoint("the endpoint in AZURE_STORAGE_CONNECTION_STRING", &url)?
    };
    Ok((account, endpoint.trim_end_matches('/').to_owned()))
}

/// The account of a connection string without `AccountName`, as Azure makes it for a SAS token. The name is in the path for an emulator, and
/// otherwise begins the host. A custom domain hides it, but only requests that are signed with a key need it.
fn account_of_endpoint(variable: EnvVarLookup<'_>) -> Option<(&'static str, String)> {
    let (origin, url) = field(variable, "BlobEndpoint")?;
    let url: Uri = url.parse().unwrap_or_default();
    let in_host = url.host().and_then(|host| Some(host.split_once(".blob.")?.0));
    let name = in_host.or_else(|| url.path().split('/').nth(1));
    let has_key = first_set(variable, &KEYS)
        .or_else(|| field(variable, "AccountKey"))
        .is_some();
    let name = name
        .filter(|name| is_account(name))
        .or((!has_key).then_some("unnamed"))?;
    Some((origin, name.to_owned()))
}

fn is_account(name: &str) -> bool {
    let is_allowed = |byte: u8| byte.is_ascii_lowercase() || byte.is_ascii_digit();
    (3..=24).contains(&name.len()) && name.bytes().all(is_allowed)
}

/// Always sets the type of the credentials, so that the builder tries no other. Returns their origin too, for messages.
fn with_credentials(
    builder: MicrosoftAzureBuilder,
    options: &BucketOptions,
    variable: EnvVarLookup<'_>,
    http: &CloudHttpClient,
) -> Result<(MicrosoftAzureBuilder, &'static str), ArchiveError> {
    let advice =
        "check AZURE_CLIENT_ID, AZURE_TENANT_ID, and the secret or the federated credential of that identity";
    let builder = builder.with_http_connector(http.for_credentials(advice));
    if let Some((origin, key)) = first_set(variable, &KEYS).or_else(|| field(variable, "AccountKey")) {
        return Ok((
            builder.with_credential_type("access_key").with_access_key(key),
            origin,
        ));
    }
    if let Some((origin, token)) =
        first_set(variable, &SAS_TOKENS).or_else(|| field(variable, "SharedAccessSignature"))
    {
        return Ok((
            builder
                .with_credential_type("sas_token")
                .with_config(Key::SasKey, token),
            origin,
        ));
    }
    for (origin, kind, key) in [
        ("AZURE_CLIENT_SECRET", "client_secret", Key::ClientSecret),
        (
            "AZURE_FEDERATED_TOKEN_FILE",
            "workload_identity",
            Key::FederatedTokenFile,
        ),
    ] {
        if let Some(value) = variable(origin) {
            let builder = with_application(builder, variable, origin)?;
            return Ok((builder.with_credential_type(kind).with_config(key, value), origin));
        }
    }
    if options.allows_metadata(variable)? {
        return Ok((with_managed_identity(builder, variable)?, "the metadata service"));
    }
    Err(ArchiveError::permanent(format!(
        "there are no credentials for Azure: set {} or {}, use a workload identity, or for a managed identity give --metadata-credentials",
        KEYS[0], SAS_TOKENS[0]
    )))
}

/// The identity at Microsoft Entra ID that the secret or the token in `origin` belongs to.
fn with_application(
    builder: MicrosoftAzureBuilder,
    variable: EnvVarLookup<'_>,
    origin: &str,
) -> Result<MicrosoftAzureBuilder, ArchiveError> {
    let required = |name: &str| {
        variable(name)
            .ok_or_else(|| ArchiveError::permanent(format!("{origin} is set, and {name} is not: set both")))
    };
    let client = required("AZURE_CLIENT_ID")?;
    let tenant = required("AZURE_TENANT_ID")?;
    if !tenant
        .bytes()
        .all(|byte| byte.is_ascii_alphanumeric() || b"-.".contains(&byte))
    {
        return Err(ArchiveError::permanent(
            "AZURE_TENANT_ID is neither an ID nor a domain: correct it",
        ));
    }
    let builder = builder.with_client_id(client).with_tenant_id(tenant);
    Ok(match variable("AZURE_AUTHORITY_HOST") {
        Some(url) => {
            builder.with_authority_host(address::issuer("AZURE_AUTHORITY_HOST", &url)?.trim_end_matches('/'))
        }
        None => builder,
    })
}

fn with_managed_identity(
    builder: MicrosoftAzureBuilder,
    variable: EnvVarLookup<'_>,
) -> Result<MicrosoftAzureBuilder, ArchiveError> {
    // `object_store` reads this variable itself, and panics if it does not fit into a header.
    if std::env::var("IDENTITY_HEADER").is_ok_and(|secret| HeaderValue::from_str(&secret).is_err()) {
        return Err(ArchiveError::permanent(
            "IDENTITY_HEADER contains a line break or another control character: remove it",
        ));
    }
    let http = CloudHttpClient::direct(TrustedCas::SYSTEM)?
        .for_credentials("check the managed identity of the host, and AZURE_CLIENT_ID");
    let mut builder = builder
        .with_credential_type("managed_identity")
        .with_http_connector(http);
    if let Some((origin, url)) = first_set(variable, &["AZURE_MSI_ENDPOINT", "IDENTITY_ENDPOINT"]) {
        builder = builder.with_msi_endpoint(address::endpoint(origin, &url)?);
    }
    Ok(match variable("AZURE_CLIENT_ID") {
        Some(client) => builder.with_client_id(client),
        None => builder,
    })
}

fn explain(rejection: &CloudErrorResponse, _: BucketAction) -> Option<String> {
    let advice = match (rejection.status, rejection.code.as_str()) {
        (_, "ContainerNotFound") => "create the container, or check the URL and the storage account",
        (_, "AuthorizationPermissionMismatch") => {
            "the identity needs the role Storage Blob Data Contributor, and a SAS token the permissions rwl, for --keep also d"
        }
        (StatusCode::UNAUTHORIZED | StatusCode::FORBIDDEN, _) => {
            "check the key or the token, the network rules of the storage account, and the clock of this host"
        }
        _ => return None,
    };
    Some(format!("it answers {rejection}; {advice}"))
}

/// None of these tests makes a request.
#[cfg(test)]
mod tests {
    use super::*;
    use crate::{CloudProvider, cloud::options::environment};

    const ACCOUNT: (&str, &str) = (ACCOUNTS[0], "shop");

    #[test]
    fn url_of_the_account_comes_from_its_name_or_from_the_connection_string() {
        for (variable, expected) in [
            (ACCOUNT, "https://shop.blob.core.windows.net"),
            (
                (
                    CONNECTION_STRING,
                    "AccountName=shop;AccountKey=a==;EndpointSuffix=core.invalid",
                ),
                "https://shop.blob.core.invalid",
            ),
            (
                (
                    CONNECTION_STRING,
                    "AccountName=shop;BlobEndpoint=http://127.0.0.1:9/shop/;",
                ),
                "http://127.0.0.1:9/shop",
            ),
        ] {
            let found = account(&BucketOptions::default(), &environment(&[variable]));
            assert_eq!(found, Ok(("shop".to_owned(), expected.to_owned())));
        }
    }

    #[test]
    fn connection_string_of_a_sas_token_needs_no_account_name() {
        let location = BucketLocation {
            provider: CloudProvider::Azure,
            bucket: "backups".to_owned(),
            prefix: String::new(),
        };
        for (url, name) in [
            ("https://shop.blob.core.invalid", "shop"),
            ("http://127.0.0.1:9/shop", "shop"),
            ("https://files.example.invalid", "unnamed"),
        ] {
            let text = format!(
                "BlobEndpoint={url}/;QueueEndpoint=https://shop.queue.core.invalid/;SharedAccessSignature=sv=2022-11-02&ss=b&sig=a%2Bb%3D"
            );
            let variables = [(CONNECTION_STRING, text.as_str())];
            let options = BucketOptions::default();
            let variable = environment(&variables);
            assert_eq!(
                account(&options, &variable),
                Ok((name.to_owned(), url.to_owned()))
            );
            assert!(open(&location, &options, &variable).is_ok(), "{url}");
        }
        let with_key = [(
            CONNECTION_STRING,
            "BlobEndpoint=https://files.example.invalid;AccountKey=a==",
        )];
        assert!(account(&BucketOptions::default(), &environment(&with_key)).is_err());
    }

    #[test]
    fn unusable_credentials_are_named_and_not_quoted() {
        let location = BucketLocation {
            provider: CloudProvider::Azure,
            bucket: "backups".to_owned(),
            prefix: String::new(),
        };
        let secret = ("AZURE_CLIENT_SECRET", "hush");
        let client = ("AZURE_CLIENT_ID", "id");
        for (variables, expected) in [
            (&[][..], ACCOUNTS[0]),
            (&[(ACCOUNTS[1], "hush/==")], "AZURE_STORAGE_ACCOUNT does not"),
            (&[ACCOUNT, client], "--metadata-credentials"),
            (&[ACCOUNT, (KEYS[2], "hush!")], "AZURE_STORAGE_KEY has no valid"),
            (
                &[ACCOUNT, (SAS_TOKENS[0], "hush")],
                "AZURE_STORAGE_SAS_TOKEN has no valid",
            ),
            (&[ACCOUNT, secret, client], "AZURE_TENANT_ID is not"),
            (
                &[ACCOUNT, secret, client, ("AZURE_TENANT_ID", "a b")],
                "AZURE_TENANT_ID is neither",
            ),
            (
                &[
                    ACCOUNT,
                    secret,
                    client,
                    ("AZURE_TENANT_ID", "a"),
                    ("AZURE_AUTHORITY_HOST", "http://127.0.0.1:9"),
                ],
                "without TLS",
            ),
        ] {
            let opened = open(&location, &BucketOptions::default(), &environment(variables));
            let why = opened.unwrap_err().to_string();
            assert!(why.contains(expected) && !why.contains("hush"), "{why}");
        }
    }
}
