/* Notice the functions that read or leave session state. Where that state cannot be seen, the client is pinned. */
#include "sessions.h"

#include "access/htup_details.h"
#include "catalog/pg_language.h"
#include "catalog/pg_proc.h"
#include "catalog/pg_type.h"
#include "commands/defrem.h"
#include "commands/proclang.h"
#include "utils/builtins.h"
#include "utils/fmgroids.h"
#include "utils/syscache.h"

/* The beginnings of the names of libraries whose volatile functions keep nothing for a session. */
static const char *const stateless_libraries[] = {
	"citus", "pg_stat_statements", "pg_uuidv7", "pgcrypto", "plpgsql", "postgis", "timescaledb", "uuid-ossp"
};

static needs_fmgr_hook_type next_lookup_hook;
static fmgr_hook_type next_call_hook;

/* PostgreSQL calls this when it prepares an expression, before the function runs. */
void
functions_check_builtin(Oid function)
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
			pins_admit(REASON_ADVISORY_LOCK);
			break;
		case F_SET_CONFIG:
			caches_outdate();	/* its argument is not known yet */
			break;
		case F_CURRVAL:
		case F_LASTVAL:
			sequences_before_use(true);
			break;
		case F_SETVAL_REGCLASS_INT8:
		case F_SETVAL_REGCLASS_INT8_BOOL:
			sequences_before_use(false);
			break;
		case F_SETSEED:
		case F_PG_CREATE_LOGICAL_REPLICATION_SLOT:	/* the slot can be temporary */
		case F_PG_CREATE_PHYSICAL_REPLICATION_SLOT:
		case F_PG_REPLICATION_ORIGIN_SESSION_SETUP:
#if PG_VERSION_NUM >= 150000
		case F_PG_BACKUP_START:
#else
		case F_PG_START_BACKUP:
#endif
			pins_admit(REASON_HIDDEN_STATE);
			break;
	}
}

void
functions_check_block(DoStmt *block)
{
	ListCell   *cell;

	foreach(cell, block->args)
	{
		DefElem    *option = lfirst(cell);

		if (strcmp(option->defname, "language") == 0 && strcmp(defGetString(option), "plpgsql") != 0)
			pins_admit(REASON_HIDDEN_STATE);
	}
}

/* Handlers, triggers and support functions are volatile only because that is the default. */
static bool
is_called_by_sql(Form_pg_proc function)
{
	Oid			result = function->prorettype;

	for (int i = 0; i < function->pronargs; i++)
		if (function->proargtypes.values[i] == INTERNALOID)
			return false;
	return result != INTERNALOID && result != TRIGGEROID && result != EVENT_TRIGGEROID && result != FDW_HANDLEROID &&
		result != LANGUAGE_HANDLEROID;
}

static bool
is_from_stateless_library(HeapTuple function)
{
	bool		is_null;
	Datum		library = SysCacheGetAttr(PROCOID, function, Anum_pg_proc_probin, &is_null);
	const char *path = is_null ? "" : TextDatumGetCString(library);
	const char *name = strrchr(path, '/') ? strrchr(path, '/') + 1 : path;

	for (int i = 0; i < lengthof(stateless_libraries); i++)
		if (strncmp(name, stateless_libraries[i], strlen(stateless_libraries[i])) == 0)
			return true;
	return false;
}

/* Other languages have global variables. A volatile function in C can keep anything, as dblink does a connection. */
static bool
may_keep_state(HeapTuple tuple)
{
	Form_pg_proc function = (Form_pg_proc) GETSTRUCT(tuple);

	if (function->prolang == INTERNALlanguageId || function->prolang == SQLlanguageId)
		return false;
	if (function->prolang != ClanguageId)
		return function->prolang != get_language_oid("plpgsql", true);
	return function->provolatile == PROVOLATILE_VOLATILE && is_called_by_sql(function) && !is_from_stateless_library(tuple);
}

static void
check_function(Oid function, bool is_called)
{
	HeapTuple	tuple = SearchSysCache1(PROCOID, ObjectIdGetDatum(function));

	if (!HeapTupleIsValid(tuple))
		return;
	if (may_keep_state(tuple))
		pins_admit(REASON_HIDDEN_STATE);
	caches_note_function(tuple, is_called);
	ReleaseSysCache(tuple);
}

/* PostgreSQL asks this for each function that is not built in, unless it has SECURITY DEFINER or a SET clause. */
static bool
on_lookup(Oid function)
{
	check_function(function, false);
	return next_lookup_hook && next_lookup_hook(function);
}

/* PostgreSQL calls this for those other functions. */
static void
on_call(FmgrHookEventType event, FmgrInfo *function, Datum *argument)
{
	if (event == FHET_START)
		check_function(function->fn_oid, true);
	if (next_call_hook)
		next_call_hook(event, function, argument);
}

void
functions_start(void)
{
	next_lookup_hook = needs_fmgr_hook;
	needs_fmgr_hook = on_lookup;
	next_call_hook = fmgr_hook;
	fmgr_hook = on_call;
}
