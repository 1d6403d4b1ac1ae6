"""The section `backup` of `node.yml`: where the repository is. The schedule is in the cluster configuration."""

import re
from collections.abc import Mapping
from typing import Annotated, Literal, Self
from urllib.parse import SplitResult, urlsplit

from pydantic import AfterValidator, Field, field_validator, model_validator

from appliance.cluster import spelling
from appliance.cluster.addresses import is_host
from appliance.config.parsers import AbsolutePath
from appliance.config.section import Section

_BUCKET = r"^[A-Za-z0-9][A-Za-z0-9._-]*$"
_FLAGS = {"true": "y", "yes": "y", "y": "y", "on": "y", "false": "n", "no": "n", "n": "n", "off": "n"}
"""pgBackRest reads only y and n. Its log levels, which can be `off`, are managed by the node."""
_MANAGED = (
    r"(pg|archive|log|config|cmd|link|tablespace|target|tls-server|checksum-page|expire).*|db-(in|ex)clude|(lock|spool)-path"
    r"|annotation|backup-standby|compress(-type)?|delta|exclude|force|online|process-max|recovery-option|set|stanza|type"
    r"|start-fast|repo(?!1-).*|repo1-((retention|cipher|host|target|sftp).*|type|path|format|bundle|hardlink|storage-(host|port))"
    r"|repo1-(s3|azure|gcs)-(account|bucket|container|endpoint|region|uri-style|key-type)|repo1-storage-ca-file"
)
"""The options that the node sets, or that would change what a backup or a restore contains."""


def _parts(endpoint: str) -> SplitResult:
    return urlsplit(endpoint if "://" in endpoint else f"https://{endpoint}")


def _endpoint(text: str) -> str:
    """The message does not repeat the value, which may contain keys."""
    try:
        parts = _parts(text)
        valid = parts.hostname and parts.port != 0 and not (parts.path.strip("/") or parts.query or "@" in text)
    except ValueError:
        raise ValueError("is not a host name with an optional port; write for example s3.example.com:9000") from None
    if parts.scheme != "https":
        raise ValueError("pgBackRest reaches object stores by HTTPS only; write the host, or https://HOST:PORT")
    if not valid or not is_host(parts.hostname or "") or any(letter.isspace() for letter in text):
        raise ValueError("must be only a host name with an optional port; write for example s3.example.com:9000")
    return text


class StoreSection(Section):
    endpoint: Annotated[str, AfterValidator(_endpoint)] = Field(description="host or host:port, like s3.amazonaws.com")
    prefix: str = Field("", pattern=r"^/?([^/\s]+/?)*$", description="a folder in the bucket, like postgres")
    ca_file: AbsolutePath | None = Field(None, description="the absolute path of the endpoint's CA certificates")

    @property
    def host(self) -> str:
        return _parts(self.endpoint).hostname or ""

    @property
    def port(self) -> int:
        return _parts(self.endpoint).port or 443


class S3Section(StoreSection):
    bucket: str = Field(pattern=_BUCKET, description="a bucket name, like shop-backups")
    region: str = Field("us-east-1", pattern=r"^[A-Za-z0-9._-]+$", description="a region, like eu-central-1")
    uri_style: Literal["host", "path"] = Field("host", description="host or path")
    key_type: Literal["shared", "auto"] = Field("shared", description="shared, or auto for an instance role")


class AzureSection(StoreSection):
    endpoint: Annotated[str, AfterValidator(_endpoint)] = Field(
        "blob.core.windows.net", description="host or host:port"
    )
    account: str = Field(pattern=r"^[a-z0-9]+$", description="a storage account, like shopbackups")
    container: str = Field(pattern=_BUCKET, description="a container name, like postgres")
    uri_style: Literal["host", "path"] = Field("host", description="host or path")
    key_type: Literal["shared", "sas", "auto"] = Field(
        "shared", description="shared, sas, or auto for a managed identity"
    )


class GcsSection(StoreSection):
    endpoint: Annotated[str, AfterValidator(_endpoint)] = Field(
        "storage.googleapis.com", description="host or host:port"
    )
    bucket: str = Field(pattern=_BUCKET, description="a bucket name, like shop-backups")
    key_type: Literal["service", "auto"] = Field("service", description="service, or auto for the instance's account")
    key_file: AbsolutePath | None = Field(None, description="the absolute path of a service account's key")

    @model_validator(mode="after")
    def _one_login(self) -> Self:
        if (self.key_type == "auto") != (self.key_file is None):
            raise ValueError("needs either `key_file` or `key_type: auto`, but not both")
        return self


class RepositorySection(Section):
    path: AbsolutePath | None = Field(None, description="the absolute path of a directory that all members share")
    s3: S3Section | None = Field(None, description="a section with endpoint, bucket, region and so on")
    azure: AzureSection | None = Field(None, description="a section with account, container and so on")
    gcs: GcsSection | None = Field(None, description="a section with bucket, key_file and so on")

    @model_validator(mode="after")
    def _one_place(self) -> Self:
        if sum(place is not None for place in (self.path, self.s3, self.azure, self.gcs)) != 1:
            raise ValueError("needs exactly one of `path`, `s3`, `azure` and `gcs`")
        return self


class AccessSection(Section):
    repository: RepositorySection = Field(description="a section with path, s3, azure or gcs")
    secrets_file: AbsolutePath | None = Field(None, description="the absolute path of a file with mode 0600")
    options: Mapping[str, str] = Field({}, description="further options of pgBackRest, like {compress-level: 6}")

    @field_validator("options", mode="before")
    @classmethod
    def _unmanaged(cls, given: object) -> Mapping[str, str]:
        if not isinstance(given, Mapping):
            raise ValueError("is not a mapping; write for example {compress-level: 6}")
        options = {}
        for key, value in given.items():
            name = re.sub("^repo-", "repo1-", str(key).removeprefix("--").replace("_", "-"))
            text = "ny"[value] if isinstance(value, bool) else spelling.text(value)
            if not re.fullmatch(r"[a-z][a-z0-9-]*", name) or name in options:
                raise ValueError("has a name that is repeated, or that is not of the form compress-level")
            if name.endswith(("-key", "-secret", "-token", "-pass")):
                raise ValueError(f"{name} is a secret, which node.yml must not hold; see backup.secrets_file")
            if name == "repo1-target-time":
                raise ValueError("repo-target-time would hide new backups; pass --repo-target-time to `bootstrap`")
            if re.fullmatch(_MANAGED, name):
                raise ValueError(f"{name} is managed by the node; remove it")
            if not isinstance(text, str) or not text.strip() or not text.isprintable():
                raise ValueError(f"{name} needs one line of text, a number or a boolean")
            options[name] = _FLAGS.get(text.lower(), text)
        return options


class BackupSection(AccessSection):
    """Use the same repository and secrets on every node with PostgreSQL."""

    processes: int = Field(2, strict=True, ge=1, le=999, description="a number of processes, like 2")
    port: int = Field(8432, strict=True, ge=1, le=65535, description="a port, like 8432")
    """the primary listens there only while a standby takes a backup"""
    program: AbsolutePath | None = Field(None, description="an absolute path, like /usr/bin/pgbackrest")
    second: AccessSection | None = Field(None, description="a section with repository, secrets_file and options")

    @model_validator(mode="after")
    def _two_places(self) -> Self:
        if self.second is not None and self.second.repository == self.repository:
            raise ValueError("`second` names the first repository again; choose another place")
        return self
