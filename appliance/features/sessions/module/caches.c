/*
 * Keep a client from getting a plan or a type that was made for another client's settings, or for an older schema.
 *
 * When a setting or the schema changes, the caches are dropped twice: at once, because they may come from other clients,
 * and at the release, because this client has filled them since. In between, they behave as on a direct connection.
 */
#include "sessions.h"

#include "access/htup_details.h"
#include "catalog/pg_proc.h"
#include "commands/proclang.h"
#include "plpgsql.h"
#include "utils/hsearch.h"
#include "utils/inval.h"
#include "utils/syscache.h"

#if PG_VERSION_NUM >= 180000
#define cache_entry(function) (&(function)->cfunc)
#else
#define cache_entry(function) (function)
#endif

#if PG_VERSION_NUM < 190000
typedef int SysCacheIdentifier;
#endif

typedef PLpgSQL_function *(*Compiler) (FunctionCallInfo call, bool for_validator);

static bool is_outdated;

/* The PL/pgSQL functions that were compiled since the last drop. PostgreSQL never frees these structures. */
static HTAB *compiled;
static PLpgSQL_plugin **plugin_slot;
static PLpgSQL_plugin *plugin;
static void (*next_function_hook) (PLpgSQL_execstate *state, PLpgSQL_function *function);

/* The compilation resolves %TYPE and other names of types. A running function was compiled before the change anyway. */
static void
drop_compiled_functions(void)
{
	HASH_SEQ_STATUS scan;
	PLpgSQL_function **function;

	if (hash_get_num_entries(compiled) == 0)
		return;
	hash_seq_init(&scan, compiled);
	while ((function = hash_seq_search(&scan)) != NULL)
	{
		if (cache_entry(*function)->use_count > 0)
			continue;
		cache_entry(*function)->fn_xmin = InvalidTransactionId; /* as if it had been replaced */
		hash_search(compiled, function, HASH_REMOVE, NULL);
	}
}

static void
drop(void)
{
	ResetPlanCache();
	CallSyscacheCallbacks(CONSTROID, 0);	/* the constraints of domains are planned expressions too */
	drop_compiled_functions();
}

void
caches_outdate(void)
{
	if (is_outdated || compiled == NULL)
		return;
	is_outdated = true;
	drop();
}

void
caches_release(void)
{
	if (is_outdated)
		drop();
	is_outdated = false;
}

/* PostgreSQL keeps a plan when a new object hides the one that it uses, and a function when a column's type changes. */
static void
on_schema_change(Datum unused, SysCacheIdentifier cache, uint32 hash)
{
	caches_outdate();
}

static void
on_function(PLpgSQL_execstate *state, PLpgSQL_function *function)
{
	if (OidIsValid(function->fn_oid))	/* a DO block is not cached */
		hash_search(compiled, &function, HASH_ENTER, NULL);
	if (next_function_hook)
		next_function_hook(state, function);
}

/* CREATE FUNCTION has compiled the body to check it, and the next caller would use that. Ask for it as the check did. */
void
caches_note_new_function(Oid function)
{
	HeapTuple	tuple = SearchSysCache1(PROCOID, ObjectIdGetDatum(function));
	Form_pg_proc definition;
	FmgrInfo	info = {.fn_oid = function, .fn_mcxt = CurrentMemoryContext};
	EventTriggerData event = {.type = T_EventTriggerData};

	LOCAL_FCINFO(call, 0);

	if (!HeapTupleIsValid(tuple))
		return;
	definition = (Form_pg_proc) GETSTRUCT(tuple);

	/* A trigger's function is compiled again for each trigger. */
	if (check_function_bodies && definition->prolang == get_language_oid("plpgsql", true) && definition->prorettype != TRIGGEROID)
	{
		Compiler	compile = (Compiler) load_external_function("$libdir/plpgsql", "plpgsql_compile", true, NULL);
		Node	   *context = definition->prorettype == EVENT_TRIGGEROID ? (Node *) &event : NULL;
		PLpgSQL_function *result;

		InitFunctionCallInfoData(*call, &info, 0, InvalidOid, context, NULL);
		result = compile(call, true);
		hash_search(compiled, &result, HASH_ENTER, NULL);
	}
	ReleaseSysCache(tuple);
}

/* Another library can replace the plugin later. The compiled functions are then unknown. */
static void
check_plugin(XactEvent event, void *unused)
{
	if (*plugin_slot != plugin)
		pins_hold(REASON_HIDDEN_STATE);
}

void
caches_start(void)
{
	static PLpgSQL_plugin own_plugin;
	HASHCTL		sizes = {.keysize = sizeof(PLpgSQL_function *), .entrysize = sizeof(PLpgSQL_function *)};

	compiled = hash_create("pooled PL/pgSQL functions", 16, &sizes, HASH_ELEM | HASH_BLOBS);
	plugin_slot = (PLpgSQL_plugin **) find_rendezvous_variable("PLpgSQL_plugin");
	if (*plugin_slot == NULL)
		*plugin_slot = &own_plugin;
	plugin = *plugin_slot;
	next_function_hook = plugin->func_setup;
	plugin->func_setup = on_function;
	RegisterXactCallback(check_plugin, NULL);

	CacheRegisterSyscacheCallback(TYPENAMENSP, on_schema_change, 0);	/* each table has a type */
	CacheRegisterSyscacheCallback(ATTNAME, on_schema_change, 0);
	CacheRegisterSyscacheCallback(PROCNAMEARGSNSP, on_schema_change, 0);
	CacheRegisterSyscacheCallback(OPERNAMENSP, on_schema_change, 0);
}
