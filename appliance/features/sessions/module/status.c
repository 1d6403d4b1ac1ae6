/* Keep the counts that the node reads, and show them as parameters. */
#include "sessions.h"

#include "lib/stringinfo.h"
#include "storage/ipc.h"
#include "storage/proc.h"

/* Raise this and SESSIONS_REVISION in postgres/config/modules.py for a fix that must reach running servers. */
#define REVISION "3"

static const char *const reason_names[REASONS] = {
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
};

static Holder *own_holder;

const char *
reason_name(Reason reason)
{
	return reason_names[reason];
}

/* Return the counts of a role in this database. Beyond the table's end, they are this backend's own. */
Tally *
status_tally(Oid role)
{
	static Tally unlisted;
	uint64		key = (uint64) MyDatabaseId << 32 | role;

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
	__atomic_add_fetch(&status_tally(GetAuthenticatedUserId())->refused[reason], 1, __ATOMIC_RELAXED);
}

static void
on_exit_of_backend(int code, Datum unused)
{
	status_release();
}

/* Publish that a client keeps this backend. */
void
status_hold(Reason reason)
{
	if (own_holder == NULL)
	{
		own_holder = &shared->holders[MyProc - ProcGlobal->allProcs];
		before_shmem_exit(on_exit_of_backend, 0);
	}
	if (own_holder->pid != MyProcPid || own_holder->reason != reason)	/* other backends share the cache line */
	{
		own_holder->reason = reason;
		own_holder->pid = MyProcPid;
	}
}

void
status_release(void)
{
	if (own_holder != NULL && own_holder->pid != 0)
		own_holder->pid = 0;
}

/* Return the pid of the backend with this number if a client keeps it, and otherwise 0. */
int
status_holder_pid(int number)
{
	int			pid = shared->holders[number].pid;

	return pid != 0 && pid == ProcGlobal->allProcs[number].pid ? pid : 0;
}

static void
begin_row(StringInfo rows)
{
	appendStringInfoString(rows, rows->len > 0 ? ", [" : "[");
}

static const char *
show_clients(void)
{
	StringInfo	pinned = makeStringInfo();
	StringInfo	refused = makeStringInfo();
	StringInfo	migrations = makeStringInfo();
	int			sessions = 0;

	for (int i = 0; i < MaxBackends; i++)
	{
		int			pid = status_holder_pid(i);
		Reason		reason = shared->holders[i].reason;
		PGPROC	   *process = &ProcGlobal->allProcs[i];

		if (pid != 0 && reason == NO_REASON)
			sessions++;
		else if (pid != 0)
		{
			begin_row(pinned);
			appendStringInfo(pinned, "%d, %u, %u, \"%s\"]", pid, process->databaseId, process->roleId, reason_name(reason));
		}
	}
	for (int i = 0; i < MOST_TALLIES && shared->tallies[i].key != 0; i++)
	{
		Tally	   *tally = &shared->tallies[i];
		Oid			database = tally->key >> 32;

		if (tally->migrations > 0)
		{
			begin_row(migrations);
			appendStringInfo(migrations, "%u, %u]", database, tally->migrations);
		}
		for (Reason reason = NO_REASON + 1; reason < REASONS; reason++)
		{
			if (tally->refused[reason] == 0)
				continue;
			begin_row(refused);
			appendStringInfo(refused, "%u, %u, \"%s\", %u]", database, (Oid) tally->key, reason_name(reason), tally->refused[reason]);
		}
	}
	return psprintf("{\"sessions\": %d, \"pinned\": [%s], \"refused\": [%s], \"migrations\": [%s]}",
					sessions, pinned->data, refused->data, migrations->data);
}

static const char *
show_schema_changes(void)
{
	return psprintf("%u", shared->schema_changes);
}

void
status_define(bool for_node)
{
	static char *schema_changes;
	static char *revision;
	static char *clients;

	if (schema_changes != NULL)
		return;
	DefineCustomStringVariable(STATUS_PARAMETER, "Shows the number of schema changes since the server started.", NULL,
							   &schema_changes, "", PGC_INTERNAL, GUC_NO_SHOW_ALL, NULL, NULL, show_schema_changes);

	/* The node finds the revision of an installed file by this description. */
	DefineCustomStringVariable(STATUS_PARAMETER "_revision", "Shows that this is session module revision " REVISION ".",
							   NULL, &revision, REVISION, PGC_INTERNAL, GUC_NO_SHOW_ALL, NULL, NULL, NULL);
	if (for_node)
		DefineCustomStringVariable("appliance.session_clients", "Shows the poolers' sessions, pins and refusals.", NULL,
								   &clients, "", PGC_INTERNAL, GUC_NO_SHOW_ALL, NULL, NULL, show_clients);
}
