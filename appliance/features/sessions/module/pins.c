/* Find the session state that cannot follow a client to another server connection. It pins the client, or is refused. */
#include "sessions.h"

#include "access/genam.h"
#include "access/table.h"
#include "catalog/namespace.h"
#include "catalog/pg_depend.h"
#include "catalog/pg_namespace.h"
#include "commands/tablecmds.h"
#include "executor/executor.h"
#include "storage/proc.h"
#include "utils/fmgroids.h"
#include "utils/memutils.h"

static const struct
{
	const char *subject;
	const char *alternative;
}			refusals[REASONS] = {
	[REASON_LISTEN] = {"LISTEN", ""},
	[REASON_ADVISORY_LOCK] = {"a session-level advisory lock", " pg_advisory_xact_lock works here."},
	[REASON_TEMPORARY_OBJECT] = {"a temporary object that outlives its transaction", " A table with ON COMMIT DROP works here."},
	[REASON_HELD_CURSOR] = {"a cursor WITH HOLD", " A cursor within a transaction works here."},
	[REASON_PREPARE] = {"the SQL command PREPARE", ""},
	[REASON_LOAD] = {"LOAD", ""},
	[REASON_SETTING] = {"a setting with the rights of another role", " SET LOCAL works here."},
};

static Reason permanent;		/* for state whose end cannot be seen */
static int	own_statements;
static bool may_listen = true;	/* a login trigger can have run LISTEN */
static bool has_temporary_objects;
static bool will_have_temporary_objects;

/* Call this before a client gets such state. Raise an error if the cluster refuses it, or if too many are pinned. */
void
pins_admit(Reason reason)
{
	if (mode != REFUSING || reason == REASON_HIDDEN_STATE)
	{
		limits_admit(reason, ERROR);
		if (reason == REASON_HIDDEN_STATE || reason == REASON_LOAD)
			pins_hold(reason);
		return;
	}
	status_count_refusal(reason);
	ereport(ERROR, errcode(ERRCODE_FEATURE_NOT_SUPPORTED),
			errmsg("%s does not work on a pooled connection; it needs the session port", refusals[reason].subject),
			errdetail("Other clients use this server connection between transactions."),
			errhint(SESSION_PORT_HINT "%s", refusals[reason].alternative));
}

/* Keep the client until it disconnects. PgBouncer then closes the server connection. */
void
pins_hold(Reason reason)
{
	if (permanent == NO_REASON)
		permanent = reason;
}

static void
on_deallocation(void *unused)
{
	own_statements--;
}

/* Keep the client while this prepared statement exists. */
void
pins_hold_during(CachedPlanSource *source)
{
	MemoryContextCallback *callback = MemoryContextAllocZero(source->context, sizeof(MemoryContextCallback));

	callback->func = on_deallocation;
	MemoryContextRegisterResetCallback(source->context, callback);
	own_statements++;
}

void
pins_check_statement(Node *statement)
{
	if (IsA(statement, ListenStmt))
	{
		pins_admit(REASON_LISTEN);
		may_listen = true;
	}
	else if (IsA(statement, PrepareStmt))
		pins_admit(REASON_PREPARE);
	else if (IsA(statement, LoadStmt))
		pins_admit(REASON_LOAD);
	else if (IsA(statement, DeclareCursorStmt) && ((DeclareCursorStmt *) statement)->options & CURSOR_OPT_HOLD)
		pins_admit(REASON_HELD_CURSOR);
	else if (sets(statement, "seed"))
		pins_admit(REASON_HIDDEN_STATE);	/* a rollback does not undo it */
	else if (IsA(statement, DoStmt))
		functions_check_block((DoStmt *) statement);
}

static Oid
temporary_schema(void)
{
	Oid			namespace;
	Oid			toast_namespace;

	GetTempNamespaceState(&namespace, &toast_namespace);
	return namespace;
}

static bool
find_temporary_object(void)
{
	Oid			namespace = temporary_schema();
	ScanKeyData keys[2];
	Relation	dependencies;
	SysScanDesc scan;
	bool		found;

	if (!OidIsValid(namespace))
		return false;
	dependencies = table_open(DependRelationId, AccessShareLock);
	ScanKeyInit(&keys[0], Anum_pg_depend_refclassid, BTEqualStrategyNumber, F_OIDEQ, ObjectIdGetDatum(NamespaceRelationId));
	ScanKeyInit(&keys[1], Anum_pg_depend_refobjid, BTEqualStrategyNumber, F_OIDEQ, ObjectIdGetDatum(namespace));
	scan = systable_beginscan(dependencies, DependReferenceIndexId, true, NULL, lengthof(keys), keys);
	found = systable_getnext(scan) != NULL;
	systable_endscan(scan);
	table_close(dependencies, AccessShareLock);
	return found;
}

void
pins_start(void)
{
	has_temporary_objects = find_temporary_object();
	will_have_temporary_objects = has_temporary_objects;
}

/* A function may create and drop a temporary table, so only the commit can tell whether one remains. */
void
pins_before_commit(void)
{
	/* PostgreSQL's own flag misses a DROP that cascades, and an object that is created through the search path. */
	if (TransactionIdIsValid(GetTopTransactionIdIfAny()) && OidIsValid(temporary_schema()))
	{
		PreCommit_on_commit_actions();	/* PostgreSQL's own call follows, and skips the dropped tables */
		CommandCounterIncrement();
		will_have_temporary_objects = find_temporary_object();
		if (will_have_temporary_objects && !has_temporary_objects)
			pins_admit(REASON_TEMPORARY_OBJECT);
	}
	if (GetSessionUserId() != GetAuthenticatedUserId()) /* SET SESSION AUTHORIZATION */
		pins_admit(REASON_SETTING);
}

void
pins_after_transaction(bool committed)
{
	if (committed)
		has_temporary_objects = will_have_temporary_objects;
	will_have_temporary_objects = has_temporary_objects;
}

/* PostgreSQL's list of channels is private. Its SQL function needs no transaction. */
static bool
listens(void)
{
	LOCAL_FCINFO(call, 0);
	FmgrInfo	function;
	ReturnSetInfo rows = {.type = T_ReturnSetInfo, .allowedModes = SFRM_ValuePerCall};

	if (!may_listen)
		return false;
	fmgr_info(F_PG_LISTENING_CHANNELS, &function);
	rows.econtext = CreateStandaloneExprContext();
	InitFunctionCallInfoData(*call, &function, 0, InvalidOid, NULL, (Node *) &rows);
	may_listen = false;
	for (FunctionCallInvoke(call); rows.isDone == ExprMultipleResult; FunctionCallInvoke(call))
		may_listen = true;
	FreeExprContext(rows.econtext, true);
	return may_listen;
}

/* Outside a transaction, only session-level locks remain. They never take the fast path. */
static bool
holds_locks(void)
{
	for (int i = 0; i < NUM_LOCK_PARTITIONS; i++)
	{
#if PG_VERSION_NUM >= 160000
		if (!dlist_is_empty(&MyProc->myProcLocks[i]))
#else
		if (!SHMQueueEmpty(&MyProc->myProcLocks[i]))
#endif
			return true;
	}
	return false;
}

/* Outside a transaction, only held cursors have memory here. That includes one whose FETCH has failed. */
static bool
holds_cursors(void)
{
	static MemoryContext portals;	/* PostgreSQL's own variable is private */

	for (MemoryContext each = TopMemoryContext->firstchild; portals == NULL; each = each->nextchild)
		if (strcmp(each->name, "TopPortalContext") == 0)
			portals = each;
	return portals->firstchild != NULL;
}

/* Call this outside a transaction. A listening client needs its own kind of pin, so that reason comes first. */
Reason
pins_reason(void)
{
	if (listens())
		return REASON_LISTEN;
	if (permanent != NO_REASON)
		return permanent;
	if (holds_locks())
		return REASON_ADVISORY_LOCK;
	if (has_temporary_objects)
		return REASON_TEMPORARY_OBJECT;
	if (own_statements > 0)
		return REASON_PREPARE;
	if (client_session->kept.length > 0 || GetSessionUserId() != GetAuthenticatedUserId())
		return REASON_SETTING;
	if (holds_cursors())
		return REASON_HELD_CURSOR;
	return unnamed_awaits_bind() ? REASON_UNNAMED_STATEMENT : NO_REASON;
}
