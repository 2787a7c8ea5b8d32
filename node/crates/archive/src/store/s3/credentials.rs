//! Credentials from a file in the format of `~/.aws/credentials`. Each request reads it, so that
//! they can be rotated without a restart.

use std::sync::Arc;

use object_store::CredentialProvider;
use object_store::aws::AwsCredential;

const FILE_BYTES_MAX: usize = 1 << 20;

#[derive(Debug)]
pub(super) struct CredentialsFile {
    pub(super) path: String,
    pub(super) profile: String,
}

impl CredentialsFile {
    pub(super) fn read(&self) -> Result<AwsCredential, String> {
        let Self { path, profile } = self;
        let bytes = revd_files::read_text(path.as_ref(), FILE_BYTES_MAX)
            .map_err(|error| format!("cannot read AWS_SHARED_CREDENTIALS_FILE {path}: {error}"))?;
        let text = String::from_utf8_lossy(&bytes);
        let (heading, lines) = (format!("[{profile}]"), text.lines());
        let section = lines.map(str::trim).skip_while(|line| *line != heading).skip(1);
        let settings = section.take_while(|line| !line.starts_with('['));
        let get = |name: &str| {
            let mut settings = settings.clone().filter_map(|line| line.split_once('='));
            let (_, value) = settings.find(|(key, _)| key.trim().eq_ignore_ascii_case(name))?;
            Some(value.trim().to_owned())
                .filter(|it| !it.is_empty() && !it.contains(char::is_control))
        };
        let require = |name| get(name).ok_or_else(|| format!("{path} has no {name} in {heading}"));
        Ok(AwsCredential {
            key_id: require("aws_access_key_id")?,
            secret_key: require("aws_secret_access_key")?,
            token: get("aws_session_token"),
        })
    }
}

#[async_trait::async_trait]
impl CredentialProvider for CredentialsFile {
    type Credential = AwsCredential;

    async fn get_credential(&self) -> object_store::Result<Arc<AwsCredential>> {
        let failed = |why: String| object_store::Error::Generic { store: "S3", source: why.into() };
        self.read().map(Arc::new).map_err(failed)
    }
}
