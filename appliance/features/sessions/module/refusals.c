/* Refuse or report the session state that cannot follow a client to another server connection. */
#include "sessions.h"

#include "access/genam.h"
#include "access/table.h"
#include "catalog/namespace.h"
#include "catalog/pg_depend.h"
#include "catalog/pg_namespace.h"
#include "commands/tablecmds.h"
#include "utils/fmgroids.h"

static const struct
{
	const char *name;
	const char *subject;
	const char *alternative;
}			uses[USES] = {
	[USE_LISTEN] = {"listen", "LISTEN", ""},
	[USE_ADVISORY_LOCK] = {"advisory_lock", "a session-level advisory lock", " pg_advisory_xact_lock works here."},
	[USE_TEMPORARY_OBJECT] = {"temporary_object", "a temporary object that outlives its transaction",
	" A table with ON COMMIT DROP works here."},
	[USE_HELD_CURSOR] = {"held_cursor", "a cursor WITH HOLD", " A cursor within a transaction works here."},
	[USE_PREPARE] = {"prepare", "the SQL command PREPARE", " A driver's own prepared statements work here."},
	[USE_LOAD] = {"load", "LOAD", ""},
	[USE_CURRVAL] = {"currval", "currval or lastval outside the transaction of nextval", " RETURNING works here."},
	[USE_LOST_SETTING] = {"lost_setting"},	/* settings.c has the messages */
};

static bool warned[USES];
static bool may_have_sequence_value;

const char *
use_name(Use use)
{
	return uses[use].name;
}

static void
refuse(Use use)
{
	if (mode == REPORTING)
	{
		shared->used[use] = true;
		if (warned[use])
			return;
		warned[use] = true;
	}
	ereport(mode == REPORTING ? WARNING : ERROR, errcode(ERRCODE_FEATURE_NOT_SUPPORTED),
			errmsg("%s does not work on a pooled connection; it needs the session port", uses[use].subject),
			errdetail("Other clients use this server connection between transactions."),
			errhint(SESSION_PORT_HINT "%s", uses[use].alternative));
}

bool
refusals_allowed_lasting_state(void)
{
	for (Use use = 0; use < USES; use++)
		if (shared->used[use] && use != USE_CURRVAL && use != USE_LOST_SETTING)
			return true;
	return false;
}

void
refusals_check_statement(Node *statement)
{
	if (IsA(statement, ListenStmt))
		refuse(USE_LISTEN);
	else if (IsA(statement, PrepareStmt))
		refuse(USE_PREPARE);
	else if (IsA(statement, LoadStmt))
		refuse(USE_LOAD);
	else if (IsA(statement, DeclareCursorStmt) && ((DeclareCursorStmt *) statement)->options & CURSOR_OPT_HOLD)
		refuse(USE_HELD_CURSOR);
}

/* An identity column advances its sequence without a function call. */
void
refusals_note_write(void)
{
	may_have_sequence_value = true;
}

void
refusals_check_function(Oid function)
{
	switch (function)
	{
		case F_PG_ADVISORY_LOCK_INT8:
		case F_PG_ADVISORY_LOCK_INT4_INT4:
		case F_PG_ADVISORY_LOCK_SHARED_INT8:
		case F_PG_ADVISORY_LOCK_SHARED_INT4_INT4:
		case F_PG_TRY_ADVISORY_LOCK_INT8:
		case F_PG_TRY_ADVISORY_LOCK_INT4_INT4:
		case F_PG_TRY_ADVISORY_LOCK_SHARED_INT8:
		case F_PG_TRY_ADVISORY_LOCK_SHARED_INT4_INT4:
			refuse(USE_ADVISORY_LOCK);
			break;
		case F_NEXTVAL:
		case F_SETVAL_REGCLASS_INT8:
		case F_SETVAL_REGCLASS_INT8_BOOL:
			may_have_sequence_value = true;
			break;
		case F_CURRVAL:
		case F_LASTVAL:
			if (!may_have_sequence_value && !TransactionIdIsValid(GetTopTransactionIdIfAny()))
				refuse(USE_CURRVAL);
			break;
	}
}

static bool
has_temporary_objects(void)
{
	Oid			namespace;
	Oid			toast_namespace;
	ScanKeyData keys[2];
	Relation	dependencies = table_open(DependRelationId, AccessShareLock);
	SysScanDesc scan;
	bool		found;

	GetTempNamespaceState(&namespace, &toast_namespace);
	ScanKeyInit(&keys[0], Anum_pg_depend_refclassid, BTEqualStrategyNumber, F_OIDEQ, ObjectIdGetDatum(NamespaceRelationId));
	ScanKeyInit(&keys[1], Anum_pg_depend_refobjid, BTEqualStrategyNumber, F_OIDEQ, ObjectIdGetDatum(namespace));
	scan = systable_beginscan(dependencies, DependReferenceIndexId, true, NULL, lengthof(keys), keys);
	found = systable_getnext(scan) != NULL;
	systable_endscan(scan);
	table_close(dependencies, AccessShareLock);
	return found;
}

/* A function may create and drop a temporary table, so only the commit can tell whether one remains. */
void
refusals_before_commit(void)
{
	if (MyXactFlags & XACT_FLAGS_ACCESSEDTEMPNAMESPACE)
	{
		PreCommit_on_commit_actions();	/* PostgreSQL's own call follows, and skips the dropped tables */
		CommandCounterIncrement();
		if (has_temporary_objects())
			refuse(USE_TEMPORARY_OBJECT);
	}
}

void
refusals_after_transaction(void)
{
	may_have_sequence_value = false;
}
