/*
 * Exchange a client's state with PgBouncer.
 *
 * PgBouncer remembers the tracked parameters that a server reports, for that server and for its client. Before a client's
 * transaction it sends one query, the "handover", with a SET for each parameter in which the two differ.
 */
#include "sessions.h"

#include "pgstat.h"
#include "utils/builtins.h"
#include "utils/guc_tables.h"
#include "utils/memutils.h"
#include "utils/timestamp.h"

#define PIECE_PREFIX "appliance.s"

/*
 * One more piece stands for the defaults. If only these differ, PgBouncer's query is thus still known as a handover.
 * That piece also holds the marks of losses.c, and the client's pin.
 */
#define ALL_PIECES (PIECES + 1)	/* the same number as in node/routing/sessions.py */
#define NEW_CLIENT 'x'			/* not in ALPHABET */
#define PIN_MARK ",p"

/*
 * A client whose state needs this module gets the value "false" here. On a server without the module, PgBouncer then tries
 * to SET it, fails, and disconnects the client. A client that logged in before the module was loaded has no pieces, and
 * gets its handover only by this value.
 */
#define GUARD "is_superuser"

/* PgBouncer always hears the default of these. It therefore sends a client's start-up value once, and nothing later. */
typedef struct StartupParameter
{
	char	   *name;
	char	   *initial;
	bool		needs_report;
} StartupParameter;

static List *startup_parameters;

static Session at_login;
static Session committed;
static Session pending;
static bool has_pending;
const Session *const client_session = &committed;

static char defaults_checksum[11];
static bool is_pinned;

static Piece reported[ALL_PIECES];
static Piece received[ALL_PIECES];
static bool piece_needs_report[ALL_PIECES];
static bool in_handover;
static bool client_is_unguarded;
static bool had_handover;
static bool needs_report;
static bool is_announced;
static bool is_unused;			/* no client has run anything on this connection */

/* Change an entry that is no setting, whatever becomes of the transaction. Return false if it does not fit. */
bool
carrier_put(char kind, const char *name, const char *value)
{
	const char *old = state_get(&committed.carried, kind, name);

	if (old == NULL ? value == NULL : value != NULL && strcmp(old, value) == 0)
		return true;
	needs_report = true;
	return state_put(&committed.carried, kind, name, value);
}

void
carrier_remove_all(char kind)
{
	State		before = committed.carried;

	foreach_entry(entry, &before)
		if (entry.kind == kind)
			carrier_put(kind, entry.name, NULL);
}

void
carrier_add_startup_parameter(const char *name)
{
	const char *initial = GetConfigOption(name, true, true);
	MemoryContext outer;
	StartupParameter *parameter;

	if (initial == NULL && strchr(name, '.') == NULL)
		return;					/* this version of PostgreSQL lacks it */
	if (settings_are_tracked(name))
		return;					/* drivers rely on its reports */
	outer = MemoryContextSwitchTo(TopMemoryContext);
	parameter = palloc(sizeof(StartupParameter));
	*parameter = (StartupParameter) {pstrdup(name), pstrdup(initial ? initial : ""), true};
	startup_parameters = lappend(startup_parameters, parameter);
	MemoryContextSwitchTo(outer);
	if (mode != DEDICATED && GetConfigOptionFlags(name, true) & GUC_REPORT)
		settings_stop_reports(name);
}

void
carrier_start(void)
{
	losses_receive("");
	if (mode != DEDICATED)
		settings_stop_reports(GUARD);
	settings_record(settings_from_login(), &at_login, false);
	committed = at_login;
}

static StartupParameter *
startup_parameter(const char *name)
{
	ListCell   *cell;

	foreach(cell, startup_parameters)
		if (pg_strcasecmp(((StartupParameter *) lfirst(cell))->name, name) == 0)
			return lfirst(cell);
	return NULL;
}

/* Return the number in a piece's name, or -1. `rest` is set to the text after it. */
static int
piece_number(const char *name, char **rest)
{
	long		number;

	if (strncmp(name, PIECE_PREFIX, strlen(PIECE_PREFIX)) != 0 || !isdigit((unsigned char) name[strlen(PIECE_PREFIX)]))
		return -1;
	number = strtol(name + strlen(PIECE_PREFIX), rest, 10);
	return number < ALL_PIECES ? number : -1;
}

/* Overwrite the pieces in a text for the log. They have no quote or space, so this cannot hide a statement. */
void
carrier_mask(const char *text)
{
	char	   *rest;

	for (const char *name = text; (name = strstr(name, PIECE_PREFIX)) != NULL; name++)
		if (piece_number(name, &rest) >= 0 && strncmp(rest, "='", 2) == 0)
			memset(rest + 2, '*', strspn(rest + 2, ALPHABET));
}

/*
 * A new client differs from every server in the first piece, except from the one whose reports PgBouncer has cached for
 * logins. A handover to that server is recognized by PgBouncer's way of writing: SET name='value'; without spaces.
 */
static bool
is_written_by_pooler(PlannedStmt *plan, const char *text, const char *name)
{
	const char *start = psprintf("SET %s=%s", name, strcmp(name, "search_path") == 0 ? "" : "'");

	if (!settings_are_tracked(name) && startup_parameter(name) == NULL)
		return false;
	return plan->stmt_len > 0 && pg_strncasecmp(text + plan->stmt_location, start, strlen(start)) == 0;
}

void
carrier_note_statement(void)
{
	is_unused = false;
}

/* PgBouncer logs this error, and disconnects the client with "invalid server parameter". */
static void
end_for_lost_pin(const char *detail)
{
	ereport(FATAL, errcode(ERRCODE_PROTOCOL_VIOLATION), errmsg("the pooler has separated a pinned client from its server connection"),
			errdetail("%s", detail), errhint(SESSION_PORT_HINT));
}

/*
 * PgBouncer writes a start-up search_path into its query without quotes, where "default" or a comment means something else.
 * Take the text as it is. Return false if the statement is not known to be PgBouncer's.
 */
static bool
receive_search_path(PlannedStmt *plan, const char *text)
{
	static const char start[] = "SET search_path=";
	const char *statement = text + plan->stmt_location;
	bool		is_handover = strstr(text, "SET " PIECE_PREFIX) != NULL;
	bool		is_reset = ((VariableSetStmt *) plan->utilityStmt)->kind == VAR_SET_DEFAULT;
	char	   *value;

	if (pg_strncasecmp(statement, start, strlen(start)) != 0 || !(is_handover || is_unused))
		return false;
	if (is_handover ? plan->stmt_len == 0 : is_reset && plan->stmt_len > 0)
		ereport(ERROR, errcode(ERRCODE_INVALID_PARAMETER_VALUE), errmsg("the pooler cannot pass on this start-up search_path"),
				errhint("Put each schema's name in double quotes."));
	if (!is_handover)
		return false;
	value = pnstrdup(statement + strlen(start), plan->stmt_len - strlen(start));
	SetConfigOption("search_path", strcmp(value, "''") == 0 ? "\"\"" : value, PGC_USERSET, PGC_S_SESSION);
	return true;
}

static void
begin_handover(const char *text)
{
	if (in_handover)
		return;
	if (is_pinned)
		end_for_lost_pin("It has given this server connection to another client.");
	memcpy(received, reported, sizeof(received));
	client_is_unguarded = false;
	in_handover = true;
	if (strncmp(text, "SET ", 4) == 0)
	{
		carrier_mask(text);
		pgstat_report_activity(STATE_RUNNING, text);
	}
}

/* Take a top-level statement that is part of a handover. Return false if PostgreSQL is to run it. */
bool
carrier_receive(PlannedStmt *plan, const char *text)
{
	VariableSetStmt *statement = (VariableSetStmt *) plan->utilityStmt;
	const char *value;
	char	   *rest;
	int			number;

	if (!IsA(statement, VariableSetStmt) || statement->name == NULL)
	{
		is_unused = false;
		return false;
	}
	if (strcmp(statement->name, "search_path") == 0 && receive_search_path(plan, text))
		return true;
	number = piece_number(statement->name, &rest);
	if ((number < 0 || *rest) && strcmp(statement->name, GUARD) != 0)
	{
		is_unused = is_unused && is_written_by_pooler(plan, text, statement->name);
		return false;
	}
	begin_handover(text);
	value = ExtractSetVariableArgs(statement);
	if (number >= 0)
	{
		snprintf(received[number], sizeof(Piece), "%s", value ? value : UNUSED_PIECE);
		piece_needs_report[number] = true;
		if (number == PIECES && strstr(received[number], PIN_MARK) != NULL)
			end_for_lost_pin("It has given this server connection to a client that is pinned to another.");
	}
	else
		client_is_unguarded = value == NULL || strcmp(value, "off") == 0;
	needs_report = true;
	return true;
}

static bool
needs_module(const State *state)
{
	foreach_entry(entry, state)
		if (!settings_are_tracked(entry.name))
			return true;
	return false;
}

/* A new client has a unique first piece. The others hold the defaults of the start-up parameters at its login. */
static void
write_new_client(Piece *pieces)
{
	State		defaults = {0};
	Piece		encoded[PIECES];
	ListCell   *cell;

	foreach(cell, startup_parameters)
	{
		StartupParameter *parameter = lfirst(cell);

		state_put(&defaults, STARTUP, parameter->name, parameter->initial);
	}
	state_encode(&defaults, encoded);
	memcpy(pieces + 1, encoded, (PIECES - 1) * sizeof(Piece));
	snprintf(pieces[0], sizeof(Piece), "%c%d.%lld", NEW_CLIENT, MyProcPid, (long long) MyStartTimestamp);
	snprintf(defaults_checksum, sizeof(defaults_checksum), "%.10s", encoded[0]);	/* their length and checksum */
	strcpy(pieces[PIECES], defaults_checksum);
}

static void
read_startup(List *changed)
{
	State		defaults;
	Piece		encoded[PIECES] = {""};

	if (in_handover && received[0][0] == NEW_CLIENT)
		memcpy(encoded, received + 1, (PIECES - 1) * sizeof(Piece));
	if (!state_decode(encoded, &defaults))
		defaults.length = 0;
	pending = at_login;
	settings_read_startup(changed, &defaults, &pending.carried);
}

static bool
have_equal_settings(const State *one, const State *other)
{
	int			length = state_settings_length(one);

	return length == state_settings_length(other) && memcmp(one->bytes, other->bytes, length) == 0;
}

static void
take_over(List *changed)
{
	bool		is_new = !in_handover || received[0][0] == NEW_CLIENT || strcmp(received[0], UNUSED_PIECE) == 0;
	ListCell   *cell;

	pending.kept = at_login.kept;
	if (!is_new && !state_decode(received, &pending.carried))
		ereport(ERROR, errcode(ERRCODE_INVALID_PARAMETER_VALUE), errmsg("the pooler has sent damaged session settings"));

	/* A client that logged in before the module was loaded has no pieces, so these are still the last client's. */
	if (is_new || (client_is_unguarded && needs_module(&pending.carried)))
		read_startup(changed);
	if (mode == DEDICATED)
		settings_make_default(&pending.carried);
	else if (changed != NIL || !have_equal_settings(&committed.carried, &pending.carried))
	{
		settings_apply(&committed.carried, &pending.carried, changed);
		caches_outdate();
	}
	losses_receive(is_new || mode == DEDICATED ? "" : received[PIECES]);
	foreach(cell, changed)
	{
		StartupParameter *parameter = startup_parameter(((struct config_generic *) lfirst(cell))->name);

		if (parameter)
			parameter->needs_report = true;
	}
	had_handover = true;
}

void
carrier_before_commit(void)
{
	List	   *changed = settings_changed();

	if (in_handover || (is_unused && changed != NIL))
		take_over(changed);
	else if (changed != NIL && mode != DEDICATED)
	{
		pending = committed;
		settings_record(changed, &pending, true);
	}
	else
		return;
	has_pending = true;
}

void
carrier_after_transaction(bool is_commit)
{
	if (has_pending && is_commit)
	{
		committed = pending;
		needs_report = true;
	}
	has_pending = false;
	in_handover = false;
}

/* Return the number of leading pieces that must all be sent. A client may lack a piece that the server already has. */
static int
current_pieces(Piece *pieces)
{
	const char *pin = "";
	int			used;

	if (!is_announced)
	{
		write_new_client(pieces);
		return ALL_PIECES;
	}
	used = state_encode(&committed.carried, pieces);
	if (is_pinned)
		pin = psprintf(PIN_MARK "%d.%lld", MyProcPid, (long long) MyStartTimestamp);
	snprintf(pieces[PIECES], sizeof(Piece), "%s%s%s", defaults_checksum, losses_marks(), pin);
	return strcmp(pieces[0], had_handover ? received[0] : reported[0]) != 0 ? used : 0;
}

static void
send_reports(void)
{
	Piece		pieces[ALL_PIECES];
	int			leading = current_pieces(pieces);
	const char *is_superuser = settings_value(GUARD);
	bool		is_guarded = is_pinned || (is_announced && needs_module(&committed.carried));
	ListCell   *cell;

	for (int i = 0; i < ALL_PIECES; i++)
	{
		if (i < leading || piece_needs_report[i] || strcmp(pieces[i], reported[i]) != 0)
			wire_send_parameter(psprintf(PIECE_PREFIX "%d", i), strcpy(reported[i], pieces[i]));
		piece_needs_report[i] = false;
	}
	foreach(cell, startup_parameters)
	{
		StartupParameter *parameter = lfirst(cell);

		if (parameter->needs_report)
			wire_send_parameter(parameter->name, parameter->initial);
		parameter->needs_report = false;
	}
	wire_send_parameter(GUARD, is_guarded && strcmp(is_superuser, "off") == 0 ? "false" : is_superuser);
}

/* Return whether the last query was PgBouncer's own: its connect_query, or a handover. */
bool
carrier_answers_pooler(void)
{
	return !is_announced || had_handover;
}

/* Call this when the connection becomes idle, before PgBouncer can give it to another client. */
void
carrier_report(bool pins)
{
	needs_report |= pins != is_pinned || losses_need_report();
	is_pinned = pins;
	if (needs_report || !is_announced)
		send_reports();
	had_handover = false;
	is_unused = !is_announced;
	needs_report = !is_announced;	/* the first use replaces the piece that stands for a new client */
	is_announced = true;
}
