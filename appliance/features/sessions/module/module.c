/* Load the module, and connect its parts to PostgreSQL's hooks. A direct connection passes only two of them. */
#include "sessions.h"

#include <dlfcn.h>
#include <sys/mman.h>
#include <sys/random.h>

#include "catalog/objectaccess.h"
#include "catalog/pg_class.h"
#include "catalog/pg_proc.h"
#include "commands/prepare.h"
#include "executor/executor.h"
#include "libpq/auth.h"
#include "replication/walsender.h"
#include "storage/ipc.h"
#include "tcop/tcopprot.h"
#include "tcop/utility.h"
#include "utils/fmgroids.h"

#define MARKER "appliance.pooler"
#define DRAINABLE "appliance.drainable"
#define READ_ONLY "appliance.read_only"
#define DRAIN "appliance.drain"
#define DRAIN_BACKENDS "appliance.drain_backends"

PoolMode	mode = DIRECT;
Shared	   *shared;

static ProcessUtility_hook_type next_utility_hook;
static ExecutorStart_hook_type next_executor_hook;
static ExecutorEnd_hook_type next_end_hook;
static object_access_hook_type next_object_hook;
static emit_log_hook_type next_log_hook;
static Oid	last_created_function;
static bool is_read_only;		/* the read port, which can lead to the primary */

static void
on_object(ObjectAccessType access, Oid class, Oid object, int column, void *argument)
{
	if (next_object_hook)
		next_object_hook(access, class, object, column, argument);
	XactReadOnly |= is_read_only;	/* a procedure can have begun another transaction */
	if (access == OAT_FUNCTION_EXECUTE && is_read_only && object == F_PG_NOTIFY)
		PreventCommandIfReadOnly("pg_notify()");
	else if (access == OAT_POST_CREATE && class == RelationRelationId)
		losses_note_new_relation(object);
	else if (access == OAT_FUNCTION_EXECUTE)
		functions_check_builtin(object);
	else if (access == OAT_POST_CREATE && class == ProcedureRelationId)
		last_created_function = object;
}

static void
before_statement(void)
{
	wire_note_statement();
	XactReadOnly |= is_read_only;
	if (is_pooled())
		sequences_before_statement();
}

static void
on_query_start(QueryDesc *query, int flags)
{
	carrier_note_statement();
	before_statement();
	next_executor_hook(query, flags);
}

static void
on_query_end(QueryDesc *query)
{
	losses_note_query(query);
	next_end_hook(query);
}

static void
on_log(ErrorData *message)
{
	if (is_pooled() && message->elevel == ERROR)
	{
		unnamed_explain(message);
		sequences_explain(message);
	}
	drain_explain(message);
	if (message->message)
		carrier_mask(message->message);
	if (debug_query_string && strncmp(debug_query_string, "SET ", 4) == 0)
		carrier_mask(debug_query_string);
	if (next_log_hook)
		next_log_hook(message);
}

static void
on_transaction(XactEvent event, void *unused)
{
	if (event == XACT_EVENT_PRE_COMMIT || event == XACT_EVENT_PRE_PREPARE)
	{
		/* Some writes ignore a read-only transaction, such as those of large objects before PostgreSQL 16. */
		if (is_read_only && !proc_exit_inprogress && TransactionIdIsValid(GetTopTransactionIdIfAny()))
			ereport(ERROR, errcode(ERRCODE_READ_ONLY_SQL_TRANSACTION), errmsg("cannot commit a write on the read port"));
		if (mode == DIRECT || proc_exit_inprogress)
			return;
		if (is_pooled() && event == XACT_EVENT_PRE_COMMIT)
			pins_before_commit();
		if (is_pooled())
			losses_before_commit();
		carrier_before_commit();
		return;
	}
	if (mode == DIRECT)
		return;
	carrier_after_transaction(event != XACT_EVENT_ABORT);
	pins_after_transaction(event != XACT_EVENT_ABORT);
}

static PoolMode
parse_mode(const char *word)
{
	if (strcmp(word, "refuse") == 0)
		return REFUSING;
	if (strcmp(word, "report") == 0)	/* the word that the routers of all releases send */
		return PINNING;
	if (strcmp(word, "dedicated") != 0)
		ereport(ERROR, errcode(ERRCODE_INVALID_PARAMETER_VALUE), errmsg("invalid value for parameter \"%s\"", MARKER));
	return DEDICATED;
}

/* This alone makes a connection a session that can be drained. PgBouncer never shares a replication connection. */
static void
watch_connection(void)
{
	if (next_executor_hook || am_walsender)
		return;
	status_start();
	drain_start();
	wire_start();
	next_executor_hook = ExecutorStart_hook ? ExecutorStart_hook : standard_ExecutorStart;
	ExecutorStart_hook = on_query_start;
	next_log_hook = emit_log_hook;
	emit_log_hook = on_log;
}

/* An older module ignores the two options, because no parameter has their names. */
static void
take_word(const char *word)
{
	int			size;

	if (strcmp(word, "option:shared_statements") == 0)
		pooler_shares_statements = true;
	else if (sscanf(word, "option:pool:%*d:%d", &size) == 1)	/* with PgBouncer's port */
		limits_set_pool(word, size);
	else
		carrier_add_startup_parameter(word);
}

/* The value is the mode, followed by options and by the parameters that a client may send at start-up. */
static void
mark(char *value)
{
	if (next_executor_hook)
		ereport(ERROR, errcode(ERRCODE_CANT_CHANGE_RUNTIME_PARAM), errmsg("parameter \"%s\" cannot be changed", MARKER));
	if (am_walsender)
		return;

	/* PgBouncer ignores an error in its connect_query, and would use the connection without protection. */
	ExitOnAnyError = true;
	mode = parse_mode(value ? strsep(&value, " ") : "");
	status_define(false);

	/* A query ends when its client has left. Any value of the operator has a higher source, and stays. */
	SetConfigOption("client_connection_check_interval", "1s", PGC_USERSET, PGC_S_DYNAMIC_DEFAULT);
	while (value != NULL)
		take_word(strsep(&value, " "));
	carrier_start();
	if (is_pooled())
	{
		pins_start();
		functions_start();
		statements_start();
		caches_start();
		next_object_hook = object_access_hook;
		object_access_hook = on_object;
		next_end_hook = ExecutorEnd_hook ? ExecutorEnd_hook : standard_ExecutorEnd;
		ExecutorEnd_hook = on_query_end;
	}
	watch_connection();
	ExitOnAnyError = false;
}

/* Take a top-level statement that a pooler or the node addresses to this module. Return false for any other. */
static bool
take_order(PlannedStmt *plan, const char *text)
{
	Node	   *statement = plan->utilityStmt;

	if (sets(statement, MARKER))
		mark(ExtractSetVariableArgs((VariableSetStmt *) statement));
	else if (sets(statement, DRAINABLE))
		watch_connection();
	else if (sets(statement, READ_ONLY))
		is_read_only = true;
	else if (sets(statement, DRAIN_BACKENDS))
		drain_order_backends(ExtractSetVariableArgs((VariableSetStmt *) statement));
	else if (sets(statement, DRAIN))
		drain_order(ExtractSetVariableArgs((VariableSetStmt *) statement));
	else
		return mode != DIRECT && carrier_receive(plan, text);
	return true;
}

static void
before_pooled_utility(Node *statement)
{
	DiscardMode discarded = IsA(statement, DiscardStmt) ? ((DiscardStmt *) statement)->target : DISCARD_PLANS;

	losses_note_utility(statement);
	pins_check_statement(statement);
	if (IsA(statement, VariableSetStmt))
		caches_note_setting(((VariableSetStmt *) statement)->name);
	if (discarded == DISCARD_ALL)
		caches_outdate();
	if (discarded == DISCARD_ALL || discarded == DISCARD_SEQUENCES)
		carrier_remove_all(SEQUENCE_VALUE);
}

static void
on_utility(PlannedStmt *plan, const char *text, bool read_only, ProcessUtilityContext context, ParamListInfo parameters,
		   QueryEnvironment *environment, DestReceiver *receiver, QueryCompletion *completion)
{
	Node	   *statement = plan->utilityStmt;

	/* A CALL or DO that rolls back frees its own plan, so only other statements may be read after they have run. */
	NodeTag		kind = nodeTag(statement);

	if (context == PROCESS_UTILITY_TOPLEVEL && take_order(plan, text))
		return;
	before_statement();
	if (is_read_only && (kind == T_NotifyStmt || kind == T_VacuumStmt))	/* a standby refuses these too */
		PreventCommandIfReadOnly(CreateCommandName(statement));
	if (is_pooled())
		before_pooled_utility(statement);
	next_utility_hook(plan, text, read_only, context, parameters, environment, receiver, completion);
	if (!is_pooled())
		return;
	if (kind == T_VariableSetStmt)
		settings_after_reset(&client_session->carried, (VariableSetStmt *) statement);
	else if (kind == T_PrepareStmt)
		pins_hold_during(FetchPreparedStatement(((PrepareStmt *) statement)->name, true)->plansource);
	else if (kind == T_CreateFunctionStmt)
		caches_note_new_function(last_created_function);
}

/* Hooks that are installed now run before those of shared_preload_libraries, so pg_stat_statements sees no handover. */
static void
on_login(Port *port, int status)
{
	next_utility_hook = ProcessUtility_hook ? ProcessUtility_hook : standard_ProcessUtility;
	ProcessUtility_hook = on_utility;
	RegisterXactCallback(on_transaction, NULL);
	if (port->raddr.addr.ss_family == AF_UNIX)	/* the node reads the status */
		status_define(true);
}

/* Programs that the server runs must not inherit this library. */
static void
leave_preload_list(const char *path)
{
	const char *list = getenv("LD_PRELOAD");
	const char *found = list ? strstr(list, path) : NULL;
	const char *rest = found ? found + strlen(path) : NULL;
	char	   *shorter;

	if (found && asprintf(&shorter, "%.*s%s", (int) (found - list), list, rest + (*rest == ':')) >= 0)
		setenv("LD_PRELOAD", shorter, 1);
}

/* The node names this file in LD_PRELOAD, so this runs before PostgreSQL's main(). */
__attribute__((constructor)) static void
on_preload(void)
{
	Dl_info		self;

	if (dladdr(&mode, &self))
		leave_preload_list(self.dli_fname);
	shared = mmap(NULL, sizeof(Shared), PROT_READ | PROT_WRITE, MAP_SHARED | MAP_ANONYMOUS, -1, 0);
	if (shared == MAP_FAILED || getrandom(&shared->server, sizeof(shared->server), 0) < 0)
		return;
	shared->server |= 1;
	ClientAuthentication_hook = on_login;
}
