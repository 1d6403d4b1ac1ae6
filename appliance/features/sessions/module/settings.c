/* Record the session's settings in a State, and make the session equal to one. */
#include "sessions.h"

#include "utils/acl.h"
#include "utils/builtins.h"
#include "utils/guc_tables.h"

/* PgBouncer restores these by itself, also on a server without this module. */
static const char *const tracked[] = {
	"application_name", "client_encoding", "datestyle", "intervalstyle", "standard_conforming_strings", "timezone"
};

/* These belong to a transaction, or have no value that could be restored. */
static const char *const not_carried[] = {
	"seed", "session_authorization", "transaction_deferrable", "transaction_isolation", "transaction_read_only"
};

static char dropped_name[NAMEDATALEN];

static bool
is_among(const char *name, const char *const *names, int count)
{
	for (int i = 0; i < count; i++)
		if (pg_strcasecmp(name, names[i]) == 0)
			return true;
	return false;
}

bool
settings_are_tracked(const char *name)
{
	return is_among(name, tracked, lengthof(tracked));
}

static bool
is_carried(const char *name)
{
	return !is_among(name, not_carried, lengthof(not_carried));
}

static char *
lower_case(const char *name)
{
	char	   *lower = pstrdup(name);

	for (char *letter = lower; *letter; letter++)
		*letter = pg_ascii_tolower(*letter);
	return lower;
}

static struct config_generic **
all_settings(int *count)
{
#if PG_VERSION_NUM >= 160000
	return get_guc_variables(count);
#else
	*count = GetNumConfigOptions();
	return get_guc_variables();
#endif
}

void
settings_stop_reports(const char *name)
{
	int			count;
	struct config_generic **all = all_settings(&count);

	for (int i = 0; i < count; i++)
		if (pg_strcasecmp(all[i]->name, name) == 0)
			all[i]->flags &= ~GUC_REPORT;
}

/* List the settings that a login trigger has changed. */
List *
settings_from_login(void)
{
	List	   *found = NIL;
	int			count;
	struct config_generic **all = all_settings(&count);

	for (int i = 0; i < count; i++)
		if (all[i]->source == PGC_S_SESSION && all[i]->context != PGC_INTERNAL && is_carried(all[i]->name))
			found = lappend(found, all[i]);
	return found;
}

static List *
add_if_changed(List *changed, struct config_generic *setting)
{
	if (setting->stack == NULL)
		return changed;
	if (strcmp(setting->name, "seed") == 0)
		pins_hold(REASON_HIDDEN_STATE);
	if (setting->context == PGC_INTERNAL || !is_carried(setting->name))
		return changed;
	caches_note_setting(setting->name);
	return setting->stack->state == GUC_LOCAL ? changed : lappend(changed, setting);
}

/* List the settings that this transaction has changed for the session, whether by SET, set_config() or C code. */
List *
settings_changed(void)
{
	List	   *changed = NIL;

#if PG_VERSION_NUM >= 160000
	/* PostgreSQL's list of changed settings is private. The one that is changed last is its first element. */
	struct config_generic *first = find_option(STATUS_PARAMETER, false, false, ERROR);

	set_config_option(STATUS_PARAMETER, "0", PGC_INTERNAL, PGC_S_SESSION, GUC_ACTION_LOCAL, true, ERROR, false);
	for (slist_node *node = first->stack_link.next; node; node = node->next)
		changed = add_if_changed(changed, slist_container(struct config_generic, stack_link, node));
#else
	int			count;
	struct config_generic **all = all_settings(&count);

	for (int i = 0; i < count; i++)
		if (all[i]->stack != NULL)
			changed = add_if_changed(changed, all[i]);
#endif
	return changed;
}

const char *
settings_value(const char *name)
{
	const char *value = GetConfigOption(name, true, false);

	return value ? value : "";
}

/* Return the session's value that SET LOCAL hides until the end of the transaction. */
static const char *
masked_value(struct config_generic *setting)
{
	union config_var_val *value = &setting->stack->masked.val;

	switch (setting->vartype)
	{
		case PGC_BOOL:
			return value->boolval ? "on" : "off";
		case PGC_INT:
			return psprintf("%d", value->intval);
		case PGC_REAL:
			return psprintf("%g", value->realval);
		case PGC_ENUM:
			return config_enum_lookup_by_value((void *) setting, value->enumval);
		default:
			return value->stringval ? value->stringval : "";
	}
}

/* Set a value with the rights of the current user, as SET does. Below ERROR, a refusal returns false. */
static bool
set(const char *name, const char *value, GucAction action, int level)
{
	GucContext	context = superuser() ? PGC_SUSET : PGC_USERSET;

	return set_config_option(name, value, context, PGC_S_SESSION, action, true, level, false) != 0;
}

/* Until an extension is loaded, its settings take any name and value. PostgreSQL then drops the invalid ones. */
static int
level_for(const char *name)
{
	return strchr(name, '.') ? DEBUG5 : ERROR;
}

static void
reset(const char *name)
{
	set_config_option(name, NULL, PGC_SUSET, PGC_S_SESSION, GUC_ACTION_SET, true, level_for(name), false);
}

static void
refuse_too_large(const char *name)
{
	status_count_refusal(REASON_SETTING);
	ereport(ERROR, errcode(ERRCODE_PROGRAM_LIMIT_EXCEEDED),
			errmsg("a pooled connection cannot keep \"%s\", because its settings would exceed %d bytes", name, STATE_BYTES),
			errhint("Set it for one transaction with SET LOCAL. " SESSION_PORT_HINT));
}

static bool
is_default(const char *name, const char *value)
{
	const char *initial = GetConfigOptionResetString(name);

	return strcmp(value, initial ? initial : "") == 0;
}

static void
put_unless_default(State *state, const char *name)
{
	const char *value = pstrdup(settings_value(name));

	if (!is_default(name, value) && !state_put(state, STARTUP, name, value))
		refuse_too_large(name);
}

/*
 * Add a new client's start-up parameters. PgBouncer has just set those that the session did not have already.
 * It also sets a default that has changed since the client's login, which the client has not asked for.
 */
void
settings_read_startup(List *changed, const State *login_defaults, State *state)
{
	ListCell   *cell;

	for (int i = 0; i < lengthof(tracked); i++)
		put_unless_default(state, tracked[i]);
	foreach(cell, changed)
	{
		char	   *name = lower_case(((struct config_generic *) lfirst(cell))->name);
		const char *at_login = state_get(login_defaults, STARTUP, name);

		if (at_login == NULL || strcmp(at_login, settings_value(name)) != 0)
			put_unless_default(state, name);
	}
}

/* Give start-up parameters the source that they have on a direct connection. This cannot be undone. */
void
settings_make_default(const State *state)
{
	foreach_setting(entry, state)
	{
		const char *from_login = state_get(state, SESSION, entry.name);

		if (entry.kind != STARTUP)
			continue;
		SetConfigOption(entry.name, entry.value, PGC_USERSET, PGC_S_CLIENT);
		if (from_login)
			set(entry.name, from_login, GUC_ACTION_SET, ERROR);
		else
			reset(entry.name);
	}
}

static const char *
value_in(const State *state, const char *name)
{
	const char *value = state_get(state, SESSION, name);

	return value ? value : state_get(state, STARTUP, name);
}

/* A tracked parameter that PgBouncer has just set keeps the value that the client's driver knows. */
static void
reset_unless_kept(const State *state, const char *name, List *changed)
{
	ListCell   *cell;

	if (value_in(state, name) != NULL)
		return;
	foreach(cell, changed)
		if (pg_strcasecmp(((struct config_generic *) lfirst(cell))->name, name) == 0 && settings_are_tracked(name))
			return;
	reset(name);
}

/* A client can send any state, so each value needs the rights that a new session has. */
void
settings_apply(const State *old, State *state, List *changed)
{
	const char *role;
	List	   *dropped = NIL;
	ListCell   *cell;

	reset("role");
	foreach_setting(entry, old)
		reset_unless_kept(state, entry.name, changed);
	foreach(cell, changed)
		reset_unless_kept(state, lower_case(((struct config_generic *) lfirst(cell))->name), changed);
	foreach_setting(entry, state)
	{
		if (!is_carried(entry.name) || strcmp(entry.name, lower_case(entry.name)) != 0)
			ereport(ERROR, errcode(ERRCODE_INVALID_PARAMETER_VALUE), errmsg("cannot restore \"%s\"", entry.name));
		if (strcmp(entry.name, "role") != 0 && !set(entry.name, entry.value, GUC_ACTION_SET, level_for(entry.name)))
			dropped = lappend(dropped, pstrdup(entry.name));
	}
	foreach(cell, dropped)
	{
		reset(lfirst(cell));
		state_put(state, STARTUP, lfirst(cell), NULL);
		state_put(state, SESSION, lfirst(cell), NULL);
		snprintf(dropped_name, sizeof(dropped_name), "%s", (char *) lfirst(cell));
	}
	if ((role = value_in(state, "role")) != NULL)
		set("role", role, GUC_ACTION_SET, ERROR);
}

/* Call this while answering the client. PgBouncer does not pass on the messages of a handover. */
void
settings_warn(void)
{
	if (dropped_name[0] == '\0')
		return;
	ereport(WARNING, errcode(ERRCODE_INVALID_PARAMETER_VALUE),
			errmsg("the setting \"%s\" was reset, because its extension does not accept it", dropped_name));
	dropped_name[0] = '\0';
}

/* Return whether a new session may change a privileged setting. A role or a database can have a default for "role". */
static bool
may_set_at_login(struct config_generic *setting)
{
	const char *name = GetConfigOptionResetString("role");
	Oid			role = name ? get_role_oid(name, true) : InvalidOid;

	if (!OidIsValid(role))
		role = GetAuthenticatedUserId();
#if PG_VERSION_NUM >= 150000
	return pg_parameter_aclcheck(setting->name, role, ACL_SET) == ACLCHECK_OK;
#else
	return superuser_arg(role);
#endif
}

/* Carry the value if each server connection can restore it. Otherwise keep the client on this one. */
static void
keep(Session *session, struct config_generic *setting, const char *name, const char *value, bool may_refuse)
{
	bool		is_allowed = setting->context == PGC_USERSET || may_set_at_login(setting);
	bool		is_fixed_by_use = strcmp(name, "temp_buffers") == 0;
	size_t		settings_size = state_settings_length(&session->carried) + strlen(name) + strlen(value) + 3;

	if (is_allowed && !is_fixed_by_use && state_put(&session->carried, SESSION, name, value))
		return;
	if (!is_allowed && !(setting->flags & GUC_SUPERUSER_ONLY) && is_default(name, value))
	{
		reset(name);			/* a SECURITY DEFINER function has set it back */
		return;
	}
	if (may_refuse && settings_size > STATE_BYTES && mode == REFUSING)
		refuse_too_large(name);
	if (may_refuse && (mode != REFUSING || !is_fixed_by_use))
		pins_admit(REASON_SETTING);
	if (!state_put(&session->kept, SESSION, name, ""))
		pins_hold(REASON_SETTING);
}

/* Bring the session up to date with the values that the changed settings will have after the commit. */
void
settings_record(List *changed, Session *session, bool may_refuse)
{
	ListCell   *cell;

	foreach(cell, changed)
	{
		struct config_generic *setting = lfirst(cell);
		char	   *name = lower_case(setting->name);
		const char *value = NULL;
		const char *startup;

		if (setting->stack != NULL && setting->stack->state == GUC_SET_LOCAL)
			value = masked_value(setting);
		else if (setting->source == PGC_S_SESSION)
			value = pstrdup(settings_value(name));
		state_put(&session->carried, SESSION, name, NULL);
		state_put(&session->kept, SESSION, name, NULL);
		startup = state_get(&session->carried, STARTUP, name);
		if (value == NULL && startup != NULL)	/* after DISCARD ALL, or set_config() with NULL */
			set(name, startup, GUC_ACTION_SET, ERROR);
		else if (value != NULL && (startup == NULL || strcmp(value, startup) != 0))
			keep(session, setting, name, value, may_refuse);
	}
}

static bool
resets(VariableSetStmt *statement, const char *name)
{
	if (statement->kind == VAR_RESET_ALL)
		return strcmp(name, "role") != 0;
	return (statement->kind == VAR_RESET || statement->kind == VAR_SET_DEFAULT) &&
		pg_strcasecmp(statement->name, name) == 0;
}

/* RESET returns to the client's start-up parameter, which PostgreSQL knows only as a SET. */
void
settings_after_reset(const State *state, VariableSetStmt *statement)
{
	foreach_setting(entry, state)
		if (entry.kind == STARTUP && resets(statement, entry.name))
			set(entry.name, entry.value, statement->is_local ? GUC_ACTION_LOCAL : GUC_ACTION_SET, ERROR);
}
