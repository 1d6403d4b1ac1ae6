"""The one reader of what users write: files, option values and request bodies.

It decodes text as editors save it, enforces the limits in `limits`, and never changes a value. Every error is an
`InputError` that names the cause, the line and the fix. The caller adds the name of the file or option.
"""

from appliance.input.documents import read_json, read_single, read_toml, read_value, read_yaml
from appliance.input.limits import InputError
from appliance.input.text import decode, read_file, read_key, read_secret, read_stream

__all__ = [
    "InputError",
    "decode",
    "read_file",
    "read_json",
    "read_key",
    "read_secret",
    "read_single",
    "read_stream",
    "read_toml",
    "read_value",
    "read_yaml",
]
