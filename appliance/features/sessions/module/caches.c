/*
 * Keep a client from getting a plan or a type that was made for another client's settings, or for an older schema.
 *
 * Clients share what a backend caches for functions, domains and foreign keys. When a setting or the schema changes, that
 * is dropped twice: at once, because it may come from other clients, and at the release, because this client has filled
 * it since. In between, and so for as long as a client is pinned, the caches behave as on a direct connection.
 */
#include "sessions.h"

#include "access/htup_details.h"
#include "access/transam.h"
#include "catalog/pg_language.h"
#include "catalog/pg_proc.h"
#include "catalog/pg_type.h"
#include "commands/proclang.h"
#include "plpgsql.h"
#include "utils/array.h"
#include "utils/builtins.h"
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

#define SEARCH_PATH "search_path="

typedef PLpgSQL_function *(*Compiler) (FunctionCallInfo call, bool for_validator);

/* The catalogs in which an analysis looks up names. Each table has a type. */
static const SysCacheIdentifier schema_caches[] = {
	TYPENAMENSP, ATTNAME, PROCNAMEARGSNSP, OPERNAMENSP, CASTSOURCETARGET, ENUMOID, COLLOID, TSCONFIGOID, TSCONFIGMAP, TSDICTOID,
	AUTHNAME
};

/* What a compiled function depends on. */
#define ON_SETTINGS 1			/* all do */
#define ON_SEARCH_PATH 2
#define ON_CURRENT_TIME 4

typedef struct Compiled
{
	PLpgSQL_function *function;
	int			dependencies;
} Compiled;

static bool is_outdated;
static int	outdated_dependencies;

/* Only an IMMUTABLE function can bring the value of an application's own setting, such as app.tenant, into a plan. */
static bool has_used_immutable_function;
static bool has_changed_own_setting;

/* The PL/pgSQL functions that were compiled since the last drop. PostgreSQL never frees these structures. */
static HTAB *compiled;
static PLpgSQL_plugin **plugin_slot;
static PLpgSQL_plugin *plugin;
static void (*next_function_hook) (PLpgSQL_execstate *state, PLpgSQL_function *function);

/* The compilation resolves %TYPE and other names of types. A running function was compiled before the change anyway. */
static void
drop_compiled_functions(int dependencies)
{
	HASH_SEQ_STATUS scan;
	Compiled   *each;

	if (hash_get_num_entries(compiled) == 0)
		return;
	hash_seq_init(&scan, compiled);
	while ((each = hash_seq_search(&scan)) != NULL)
	{
		if (cache_entry(each->function)->use_count > 0 || !(each->dependencies & dependencies))
			continue;
		cache_entry(each->function)->fn_xmin = InvalidTransactionId;	/* as if it had been replaced */
		hash_search(compiled, each, HASH_REMOVE, NULL);
	}
}

static void
drop(void)
{
	statements_drop_plans();
	CallSyscacheCallbacks(CONSTROID, 0);	/* the constraints of domains are planned expressions too */
	drop_compiled_functions(ON_SETTINGS);
}

void
caches_outdate(void)
{
	if (is_outdated || compiled == NULL)
		return;
	is_outdated = true;
	drop();
}

/* Many transactions set these, and they change no result. */
static const char *const harmless_settings[] = {
	"TRANSACTION", "TRANSACTION SNAPSHOT", "lock_timeout", "statement_timeout", "idle_in_transaction_session_timeout",
	"transaction_timeout", "synchronous_commit"
};

static bool
is_own_setting(const char *name)
{
	return strchr(name, '.') && (!GetConfigOption(name, true, false) || GetConfigOptionFlags(name, true) & GUC_CUSTOM_PLACEHOLDER);
}

/* The name is NULL for all settings. */
void
caches_note_setting(const char *name)
{
	for (int i = 0; name != NULL && i < lengthof(harmless_settings); i++)
		if (strcmp(name, harmless_settings[i]) == 0)
			return;
	if (name != NULL && is_own_setting(name) && !has_used_immutable_function)
		has_changed_own_setting = true;
	else
		caches_outdate();
}

void
caches_release(void)
{
	if (is_outdated || (has_changed_own_setting && has_used_immutable_function))
		drop();
	else if (outdated_dependencies != 0)
		drop_compiled_functions(outdated_dependencies);
	is_outdated = false;
	has_changed_own_setting = false;
	outdated_dependencies = 0;
}

/* Count a function's SET clauses that begin with this text. */
static int
count_settings(HeapTuple function, const char *start)
{
	bool		is_null;
	Datum		array = SysCacheGetAttr(PROCOID, function, Anum_pg_proc_proconfig, &is_null);
	Datum	   *settings;
	int			count = 0;
	int			found = 0;

	if (!is_null)
		deconstruct_array(DatumGetArrayTypeP(array), TEXTOID, -1, false, TYPALIGN_INT, &settings, NULL, &count);
	for (int i = 0; i < count; i++)
		found += strncmp(TextDatumGetCString(settings[i]), start, strlen(start)) == 0;
	return found;
}

/* Many functions set only the search path, which PostgreSQL compares for each plan by itself. */
void
caches_note_function(HeapTuple function, bool is_called)
{
	Form_pg_proc definition = (Form_pg_proc) GETSTRUCT(function);
	int			search_paths = is_called ? count_settings(function, SEARCH_PATH) : 0;

	has_used_immutable_function |= definition->provolatile == PROVOLATILE_IMMUTABLE && definition->prolang != ClanguageId;
	if (is_called && count_settings(function, "") > search_paths)
		caches_outdate();
	else if (search_paths > 0 && !(outdated_dependencies & ON_SEARCH_PATH))
	{
		outdated_dependencies |= ON_SEARCH_PATH;
		drop_compiled_functions(ON_SEARCH_PATH);
	}
}

/* PostgreSQL keeps a plan when a new object hides the one that it uses, and a function when a column's type changes. */
static void
on_schema_change(Datum unused, SysCacheIdentifier cache, uint32 hash)
{
	caches_outdate();
}

static bool
declares_own_types(PLpgSQL_function *function, const char *body)
{
	for (int i = 0; i < function->ndatums; i++)
	{
		PLpgSQL_datum *datum = function->datums[i];

		if (datum->dtype == PLPGSQL_DTYPE_VAR && ((PLpgSQL_var *) datum)->datatype->typoid >= FirstNormalObjectId)
			return true;
		if (datum->dtype == PLPGSQL_DTYPE_REC && ((PLpgSQL_rec *) datum)->rectypeid >= FirstNormalObjectId)
			return true;
	}
	return strchr(body, '%') != NULL && strcasestr(body, "type") != NULL;
}

/* The analysis turns a literal such as 'now' or '[today,)' into a value. A wrong guess only costs a compilation. */
static bool
names_current_time(const char *body)
{
	static const char *const words[] = {"now", "today", "tomorrow", "yesterday"};

	for (int i = 0; i < lengthof(words); i++)
		for (const char *found = body; (found = strcasestr(found, words[i])) != NULL; found++)
		{
			const char *before = found;

			while (before > body && strchr("[({, ", before[-1]) != NULL)
				before--;
			if (before > body && strchr("'$\"", before[-1]) != NULL && found[strlen(words[i])] != '(')
				return true;
		}
	return false;
}

static void
note_compiled(PLpgSQL_function *function)
{
	bool		is_known = hash_search(compiled, &function, HASH_FIND, NULL) != NULL;
	Compiled   *entry;
	HeapTuple	tuple = is_known ? NULL : SearchSysCache1(PROCOID, ObjectIdGetDatum(function->fn_oid));
	const char *body;
	bool		is_null;
	int			dependencies = ON_SETTINGS;

	if (!HeapTupleIsValid(tuple))
		return;
	body = TextDatumGetCString(SysCacheGetAttr(PROCOID, tuple, Anum_pg_proc_prosrc, &is_null));
	if (names_current_time(body))
		dependencies |= ON_CURRENT_TIME;
	if (count_settings(tuple, SEARCH_PATH) == 0 && declares_own_types(function, body))
		dependencies |= ON_SEARCH_PATH;
	outdated_dependencies |= dependencies & ON_CURRENT_TIME;
	entry = hash_search(compiled, &function, HASH_ENTER, NULL);
	entry->dependencies = dependencies;
	ReleaseSysCache(tuple);
}

static void
on_function(PLpgSQL_execstate *state, PLpgSQL_function *function)
{
	if (OidIsValid(function->fn_oid))	/* a DO block is not cached */
		note_compiled(function);
	if (next_function_hook)
		next_function_hook(state, function);
}

/* CREATE FUNCTION has compiled the body to check it, and the next caller would use that. Ask for it as the check did. */
void
caches_note_new_function(Oid function)
{
	HeapTuple	tuple = SearchSysCache1(PROCOID, ObjectIdGetDatum(function));
	Form_pg_proc definition;
	bool		was_checked;
	FmgrInfo	info = {.fn_oid = function, .fn_mcxt = CurrentMemoryContext};
	EventTriggerData event = {.type = T_EventTriggerData};

	LOCAL_FCINFO(call, 0);

	if (!HeapTupleIsValid(tuple))
		return;
	definition = (Form_pg_proc) GETSTRUCT(tuple);
	was_checked = check_function_bodies && count_settings(tuple, "check_function_bodies=") == 0;

	/* A trigger's function is compiled again for each trigger. */
	if (was_checked && definition->prolang == get_language_oid("plpgsql", true) && definition->prorettype != TRIGGEROID)
	{
		Compiler	compile = (Compiler) load_external_function("$libdir/plpgsql", "plpgsql_compile", true, NULL);
		Node	   *context = definition->prorettype == EVENT_TRIGGEROID ? (Node *) &event : NULL;

		InitFunctionCallInfoData(*call, &info, 0, InvalidOid, context, NULL);
		note_compiled(compile(call, true));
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
	HASHCTL		sizes = {.keysize = sizeof(PLpgSQL_function *), .entrysize = sizeof(Compiled)};

	compiled = hash_create("pooled PL/pgSQL functions", 16, &sizes, HASH_ELEM | HASH_BLOBS);
	plugin_slot = (PLpgSQL_plugin **) find_rendezvous_variable("PLpgSQL_plugin");
	if (*plugin_slot == NULL)
		*plugin_slot = &own_plugin;
	plugin = *plugin_slot;
	next_function_hook = plugin->func_setup;
	plugin->func_setup = on_function;
	RegisterXactCallback(check_plugin, NULL);

	for (int i = 0; i < lengthof(schema_caches); i++)
		CacheRegisterSyscacheCallback(schema_caches[i], on_schema_change, 0);
}
