"""The patterns for the scope `operate`, against the parameters of each PostgreSQL version."""

from appliance.ha.admission.config_scope import is_tuning_parameter

SENSITIVE = ("/ Authentication", "SSL", "File Locations", "Developer", "Preloading", "Compatibility", "Error Handling")


def test_no_tuning_parameter_takes_free_text_or_is_in_a_sensitive_category(copies):
    server = copies("pg1")
    server.start()
    allowed = [
        row for row in server.sql("SELECT name, vartype, category FROM pg_settings") if is_tuning_parameter(row[0])
    ]
    assert len(allowed) > 150
    assert [name for name, kind, group in allowed if kind == "string" or any(word in group for word in SENSITIVE)] == []
