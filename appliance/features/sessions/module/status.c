/* Keep the counts that the node reads, and show them as parameters. */
#include "sessions.h"

#include "lib/stringinfo.h"
#include "storage/ipc.h"
#include "storage/proc.h"

/* Raise this and SESSIONS_REVISION in postgres/config/modules.py for a fix that must reach running servers. */
#define REVISION "4"
#define separator(rows) ((rows)->len > 0 ? ", " : "")

const char *const reason_names[REASONS] = {
	[REASON_LISTEN] = "listen",
	[REASON_ADVISORY_LOCK] = "advisory_lock",
	[REASON_TEMPORARY_OBJECT] = "temporary_object",
	[REASON_HELD_CURSOR] = "held_cursor",
	[REASON_PREPARE] = "prepare",
	[REASON_LOAD] = "load",
	[REASON_SETTING] = "setting",
	[REASON_HIDDEN_STATE] = "hidden_state",
	[REASON_UNNAMED_STATEMENT] = "unnamed_statement",
	[REASON_CURRVAL] = "currval",
	[REASON_POOL_FULL] = "pool_full",
};

Holder	   *own_holder;			/* signal handlers read it, also after MyProc has been cleared */

/* Return the counts of this role in this database. Beyond the table's end, they are this backend's own. */
Tally *
status_tally(void)
{
	static Tally unlisted;
	uint64		key = (uint64) MyDatabaseId << 32 | GetAuthenticatedUserId();

	for (int i = 0; i < MOST_TALLIES; i++)
	{
		uint64		found = shared->tallies[i].key;

		if (found == 0 && __atomic_compare_exchange_n(&shared->tallies[i].key, &found, key, false, __ATOMIC_SEQ_CST, __ATOMIC_SEQ_CST))
			found = key;
		if (found == key)
			return &shared->tallies[i];
	}
	return &unlisted;
}

void
status_count_refusal(Reason reason)
{
	__atomic_add_fetch(&status_tally()->refused[reason], 1, __ATOMIC_RELAXED);
}

static void
on_exit_of_backend(int code, Datum unused)
{
	status_release();
}

void
status_start(void)
{
	own_holder = &shared->holders[MyProc - ProcGlobal->allProcs];
	*own_holder = (Holder) {0}; /* an earlier backend can have had this pid */
	before_shmem_exit(on_exit_of_backend, 0);
}

/* Publish that a client keeps this backend. */
void
status_hold(Reason reason)
{
	if (reason != REASON_UNNAMED_STATEMENT) /* the Bind follows at once */
		limits_enter();
	if (own_holder->pid != MyProcPid || own_holder->reason != reason) /* other backends share the cache line */
	{
		own_holder->reason = reason;
		own_holder->pid = MyProcPid;
	}
}

void
status_release(void)
{
	if (own_holder->pid != 0 || own_holder->counted_pid != 0)
		own_holder->pid = own_holder->counted_pid = 0;
}

/* Return the pid of the backend with this number if a client keeps it, and otherwise 0. */
int
status_holder_pid(int number)
{
	int			pid = shared->holders[number].pid;

	return pid != 0 && pid == ProcGlobal->allProcs[number].pid ? pid : 0;
}

static const char *
show_clients(void)
{
	StringInfo	pinned = makeStringInfo();
	StringInfo	refused = makeStringInfo();
	int			sessions = 0;

	for (int i = 0; i < MaxBackends; i++)
	{
		int			pid = status_holder_pid(i);
		Reason		reason = shared->holders[i].reason;
		PGPROC	   *process = &ProcGlobal->allProcs[i];

		if (pid != 0 && reason == NO_REASON)
			sessions++;
		else if (pid != 0)
			appendStringInfo(pinned, "%s[%d, %u, %u, \"%s\"]", separator(pinned), pid, process->databaseId, process->roleId,
							 reason_names[reason]);
	}
	for (int i = 0; i < MOST_TALLIES && shared->tallies[i].key != 0; i++)
	{
		Tally	   *tally = &shared->tallies[i];
		Oid			database = tally->key >> 32;

		for (Reason reason = NO_REASON + 1; reason < REASONS; reason++)
			if (tally->refused[reason] > 0)
				appendStringInfo(refused, "%s[%u, %u, \"%s\", %u]", separator(refused), database, (Oid) tally->key,
								 reason_names[reason], tally->refused[reason]);
	}
	return psprintf("{\"sessions\": %d, \"pinned\": [%s], \"refused\": [%s]}", sessions, pinned->data, refused->data);
}

void
status_define(bool for_node)
{
	static char *loaded;
	static char *revision;
	static char *clients;

	if (loaded != NULL)
		return;
	DefineCustomStringVariable(STATUS_PARAMETER, "Shows a number if the session module is loaded.", NULL,
							   &loaded, "0", PGC_INTERNAL, GUC_NO_SHOW_ALL, NULL, NULL, NULL);

	/* The node finds the revision of an installed file by this description. */
	DefineCustomStringVariable(STATUS_PARAMETER "_revision", "Shows that this is session module revision " REVISION ".",
							   NULL, &revision, REVISION, PGC_INTERNAL, GUC_NO_SHOW_ALL, NULL, NULL, NULL);
	if (for_node)
		DefineCustomStringVariable("appliance.session_clients", "Shows the poolers' sessions, pins and refusals.", NULL,
								   &clients, "", PGC_INTERNAL, GUC_NO_SHOW_ALL, NULL, NULL, show_clients);
}
