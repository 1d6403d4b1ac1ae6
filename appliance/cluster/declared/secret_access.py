"""Find the declared memberships in predefined roles that give access to other roles' credentials."""

from collections.abc import Mapping

from appliance.cluster.declared.values import Role

REMEDY = "unless that is intended, set absent: true on the membership, and grant only the tables that the role needs"
_FILES = "the server's files, which hold password verifiers, passwords and private keys"
_RISKS = {
    "pg_read_all_data": "can read all password verifiers (pg_authid) and the passwords of user mappings",
    "pg_read_server_files": f"can read {_FILES}",
    "pg_write_server_files": "can overwrite the server's files, and so become a superuser",
    "pg_execute_server_program": f"can run programs that read {_FILES}",
}


def warnings(roles: Mapping[str, Role]) -> list[str]:
    return [
        f"roles.{name}: as a member of {group}, it {_RISKS[group]}"
        for name, role in roles.items()
        for group, membership in role.member_of.items()
        if group in _RISKS and not membership.absent
    ]
