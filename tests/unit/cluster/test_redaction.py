import json

import pytest

from appliance.cluster.redaction import redacted, redacted_setting


@pytest.mark.parametrize(
    "text",
    [
        'host all all all ldap ldapbindpasswd="two hunter2" ldapport=389',
        "host all all all radius radiussecrets=hunter2",
        "AWS_SECRET_ACCESS_KEY=hunter2 wal-g wal-push %p",
        "curl -T %p https://anna:hunter2@archive/%f",
        "ALTER ROLE app PASSWORD 'two hunter2'",
    ],
)
def test_a_secret_is_hidden_also_inside_json(text):
    assert "hunter2" not in redacted(text)
    assert json.loads(redacted(json.dumps({"line": text}))) == {"line": redacted(text)}


def test_a_document_keeps_its_shape_and_what_is_no_secret():
    plain = {
        "ttl": 6,
        "postgresql": {"parameters": {"password_encryption": "md5"}, "pg_hba": ["local all all password"]},
    }
    assert redacted_setting("", plain) == plain
    assert redacted_setting("", {"parameters": {"app.jwt_secret": "x"}}) == {
        "parameters": {"app.jwt_secret": "[HIDDEN]"}
    }
