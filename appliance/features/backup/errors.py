"""Shorten pgBackRest's error output to its own statement of the cause, and add the likely fix."""

import re
from collections.abc import Sequence
from itertools import takewhile

NO_SPACE = re.compile(r"No space left|Disk quota exceeded|507 \(Insufficient Storage\)")
KILLED = re.compile(r"signal \d|terminated unexpectedly")
"""How PostgreSQL and pgBackRest report that one of their own processes was killed."""
BAD_CONTENT = re.compile(
    r"(?:zst|lz4|bz2) error|zlib threw error|unexpected eof in compressed data|does not match expected checksum"
    r"|cipher header (?:missing|invalid)|unable to flush"
)
"""A stored file cannot be decrypted or decompressed, or has the wrong checksum."""
_LINES = 3
_TEXT_LIMIT = 600
_HINTS = (
    (r"certificate|unable to find hostname", "check the server's name and certificate, and `ca_file` in node.yml"),
    (
        r"\.info\b.*(?:cipher header|unable to flush|outside of section|FormatError|ChecksumError)",
        "use the cipher_pass with which the repository was written, or none; otherwise this file is damaged",
    ),
    (BAD_CONTENT.pattern, "a file in the repository is damaged, or was written with another cipher_pass"),
    (r"RequestTimeTooSkewed", "correct this host's clock"),
    (r"NoSuchBucket", "create the bucket, or correct `bucket` and `uri_style` in node.yml"),
    (r"AuthorizationHeaderMalformed|PermanentRedirect", "check the bucket's `region` and `endpoint` in node.yml"),
    (r"ContainerNotFound", "create the container, or correct `container` in node.yml"),
    (r"Auth(entication|orization)Fail", "check azure_key in backup.secrets_file, and `account` in node.yml"),
    (r"403 \(Forbidden\)", "check s3_key and s3_secret in backup.secrets_file, and their access to the bucket"),
    (r"Permission denied", "make the repository accessible to PostgreSQL's user, and any other path named here"),
    (NO_SPACE.pattern, "free space there; in the repository, with `appliance backup expire`"),
    (r"greeting key 'version'", "install the same pgBackRest version on all members, or set backup.from=primary"),
)


def without_noise(text: str) -> str:
    """Drop the bytes that pgBackRest quotes from a file which it has decrypted with the wrong key."""
    return re.sub(r"(at line \d+)\b.*[\0-\t\v-\x1f\ufffd].*", r"\1", text)


def for_second(text: str) -> str:
    """Make the commands in a message about the second repository act on that one."""
    return re.sub(
        r"(appliance backup (?:now|drill|verify|list|expire|unpin|find|open))(?![^`]* --repo)", r"\1 --repo 2", text
    )


def explain(lines: Sequence[str]) -> str:
    """Return the first error with a hint. The cause of a failed connection is only in the warning before it."""
    start = next((at for at, line in enumerate(lines) if "ERROR:" in line or "ASSERT:" in line), 0)
    warned = [line for line in lines[:start] if "WARN: unable to check" in line]
    cause = takewhile(lambda line: "*** " not in line, lines[start : start + _LINES])  # an HTTP dump follows
    text = " ".join(re.sub(r"^(P\d+ +)?(ERROR|ASSERT|WARN): ", "", line.strip()) for line in (*warned, *cause)).rstrip(
        ":"
    )
    whole = " ".join((*warned, *lines[start:]))
    code = re.search(r"<Code>(\w{1,60})</Code>", whole)
    hint = next((f"; {hint}" for sign, hint in _HINTS if re.search(sign, whole)), "")
    return f"{text[:_TEXT_LIMIT] or 'no reason was given'}{f' ({code[1]})' if code else ''}{hint}"
