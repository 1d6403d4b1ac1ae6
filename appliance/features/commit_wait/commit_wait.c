/*
 * Keep a commit waiting for its synchronous standbys after a cancel or a termination (R5b, decision 0070).
 *
 * SyncRepWaitForLSN() raises a warning before it leaves the queue of waiting commits. The log hook continues the wait
 * there, while the transaction is still invisible and holds its locks.
 *
 * Also keep a statement waiting while the primary's read lease has expired (R9a, decision 0107).
 */
#include "postgres.h"

#include <poll.h>
#include <sys/mman.h>
#include <time.h>
#include <unistd.h>

#include "access/xact.h"
#include "catalog/objectaccess.h"
#include "executor/executor.h"
#include "fmgr.h"
#include "miscadmin.h"
#include "postmaster/postmaster.h"
#include "replication/syncrep.h"
#include "storage/ipc.h"
#include "storage/latch.h"
#include "storage/proc.h"
#include "tcop/utility.h"
#include "utils/backend_status.h"
#include "utils/guc.h"
#include "utils/snapmgr.h"
#include "utils/wait_event.h"

PG_MODULE_MAGIC;
PGDLLEXPORT void _PG_init(void);

/* The node reads this text from the file, and prefers the later of two installed builds. */
#define REVISION "Commit wait module revision 3."

#define READ_LEASE_VARIABLE "APPLIANCE_READ_LEASE_FD"
/* Thousands of sessions may wait, and must leave the node the CPU time to renew the lease. */
#define READ_LEASE_POLL_MS 40

#if PG_VERSION_NUM >= 190000
#define LOG_LEVEL log_min_messages[MyBackendType]
#else
#define LOG_LEVEL log_min_messages
#endif

static emit_log_hook_type next_log_hook;
static ProcessUtility_hook_type next_utility_hook;
static ExecutorStart_hook_type next_executor_hook;
static object_access_hook_type next_object_hook;
static const volatile double *reads_until_s;	/* CLOCK_BOOTTIME, written by the guard; NULL without one */
static bool has_read_lease = true;
static bool interruptible;
static int	saved_level;		/* log_min_messages while it is lowered, otherwise 0 */
static char own_path[MAXPGPATH];

static void
on_message(ErrorData *message)
{
	if (message->elevel == WARNING && !interruptible && message->funcname &&
		strcmp(message->funcname, "SyncRepWaitForLSN") == 0)
	{
		for (ResetLatch(MyLatch); MyProc->syncRepState == SYNC_REP_WAITING; ResetLatch(MyLatch))
			if (WaitLatch(MyLatch, WL_LATCH_SET | WL_POSTMASTER_DEATH, -1, WAIT_EVENT_SYNC_REP) & WL_POSTMASTER_DEATH)
				_exit(2);		/* a regular exit would make the transaction visible */
		SetLatch(MyLatch);
		QueryCancelPending = false; /* a repeated cancel must not report a committed transaction as failed */
		message->output_to_client = message->output_to_server = false;
	}
	else if (message->elevel == WARNING && saved_level)
		message->output_to_server = false;
	else if (next_log_hook)
		next_log_hook(message);
}

/* The log hook sees only what is logged. For the server's log, LOG ranks above WARNING. */
static void
log_warnings(void)
{
	if (LOG_LEVEL > WARNING || LOG_LEVEL == LOG)
	{
		saved_level = LOG_LEVEL;
		LOG_LEVEL = WARNING;
	}
}

/* PostmasterIsAlive() learns of it later than a waiting commit does, and a read() would lock the pipe for all sessions. */
static bool
postmaster_died(void)
{
	struct pollfd watch = {postmaster_alive_fds[POSTMASTER_FD_WATCH], POLLIN, 0};

	return IsUnderPostmaster && poll(&watch, 1, 0) > 0;
}

static void
on_transaction(XactEvent event, void *unused)
{
	/* This callback runs first. That of Citus would finish the unconfirmed commit on the workers. */
	if (event == XACT_EVENT_COMMIT && ProcDiePending && postmaster_died())
		_exit(2);
	if (event == XACT_EVENT_PRE_COMMIT || event == XACT_EVENT_PRE_PREPARE)
	{
		/* The postmaster's death ends all waits without a warning, so this transaction may have read their rows. */
		if (!proc_exit_inprogress && postmaster_died())
			ereport(FATAL, errcode(ERRCODE_ADMIN_SHUTDOWN), errmsg("cannot commit, because the postmaster has exited"));
		log_warnings();
	}
	else if (saved_level)
	{
		LOG_LEVEL = saved_level;
		saved_level = 0;
	}
}

static bool
read_lease_expired(void)
{
	struct timespec now;

	clock_gettime(CLOCK_BOOTTIME, &now);
	return now.tv_sec + now.tv_nsec / 1e9 >= *reads_until_s;
}

/* The node must observe its server in order to renew the lease. */
static bool
is_node_session(void)
{
	bool		has_own_name = strcmp(application_name, "appliance") == 0 || strcmp(application_name, "appliance_slots") == 0 ||
		strncmp(application_name, "appliance ", 10) == 0 || strncmp(application_name, "appliance:", 10) == 0;

	return has_own_name && MyBEEntry->st_clientaddr.addr.ss_family == AF_UNIX && superuser_arg(GetAuthenticatedUserId());
}

/* Call this after the snapshot is taken. If it returns, no other primary had been elected at that time. */
static void
await_read_lease(void)
{
	bool		has_client = MyBackendType == B_BACKEND || MyBackendType == B_WAL_SENDER;

	if (!reads_until_s || !has_client || !read_lease_expired() || is_node_session())
		return;
	while (read_lease_expired())
	{
		WaitLatch(MyLatch, WL_LATCH_SET | WL_TIMEOUT | WL_EXIT_ON_PM_DEATH, READ_LEASE_POLL_MS, PG_WAIT_EXTENSION);
		ResetLatch(MyLatch);
		CHECK_FOR_INTERRUPTS();
	}
}

static void
on_executor_start(QueryDesc *query, int flags)
{
	await_read_lease();
	next_executor_hook(query, flags);
}

/* A fast-path call, such as that of lo_read(), has no statement. */
static void
on_object(ObjectAccessType access, Oid class, Oid object, int part, void *argument)
{
	if (access == OAT_FUNCTION_EXECUTE && !debug_query_string && ActiveSnapshotSet())
		await_read_lease();
	if (next_object_hook)
		next_object_hook(access, class, object, part, argument);
}

static void
on_utility(PlannedStmt *plan, const char *text, bool read_only, ProcessUtilityContext context, ParamListInfo parameters,
		   QueryEnvironment *environment, DestReceiver *receiver, QueryCompletion *completion)
{
	TransactionStmt *statement = (TransactionStmt *) plan->utilityStmt;
	bool		ends_prepared = IsA(statement, TransactionStmt) && !IsSubTransaction() &&
		(statement->kind == TRANS_STMT_COMMIT_PREPARED || statement->kind == TRANS_STMT_ROLLBACK_PREPARED);

	/* COPY reads without the executor. SET has no snapshot, but a ROLLBACK has that of the failed statement. */
	if (ends_prepared || (ActiveSnapshotSet() && !IsA(statement, TransactionStmt)))
		await_read_lease();
	/* These two statements wait for the standbys before their own transaction's callbacks run. */
	if (ends_prepared)
		log_warnings();
	next_utility_hook(plan, text, read_only, context, parameters, environment, receiver, completion);
}

/* No file, role or database can turn the wait off, so a loaded module is in force. */
static bool
check_interruptible(bool *value, void **extra, GucSource source)
{
	return !*value || source == PGC_S_CLIENT;
}

/* Every process inherits the mapping. Without it, no statement waits, and the node finds no parameter. */
static void
map_read_lease(void)
{
	const char *number = getenv(READ_LEASE_VARIABLE);
	void	   *memory = number ? mmap(NULL, sizeof(double), PROT_READ, MAP_SHARED, atoi(number), 0) : MAP_FAILED;

	if (memory == MAP_FAILED)
		return;
	close(atoi(number));
	unsetenv(READ_LEASE_VARIABLE);
	reads_until_s = memory;
	DefineCustomBoolVariable("appliance.read_lease", "Shows that statements wait while the read lease has expired.", NULL,
							 &has_read_lease, true, PGC_INTERNAL, 0, NULL, NULL, NULL);
	next_executor_hook = ExecutorStart_hook ? ExecutorStart_hook : standard_ExecutorStart;
	ExecutorStart_hook = on_executor_start;
	next_object_hook = object_access_hook;
	object_access_hook = on_object;
}

void
_PG_init(void)
{
	map_read_lease();
	DefineCustomBoolVariable("appliance.interruptible_commit",
							 "Lets a cancel end this superuser connection's wait for a synchronous standby.", REVISION,
							 &interruptible, false, PGC_SU_BACKEND, 0, check_interruptible, NULL, NULL);
	next_log_hook = emit_log_hook;
	emit_log_hook = on_message;
	next_utility_hook = ProcessUtility_hook ? ProcessUtility_hook : standard_ProcessUtility;
	ProcessUtility_hook = on_utility;
	RegisterXactCallback(on_transaction, NULL);
	ereport(LOG, errmsg("pg-appliance: the commit wait module is loaded"));
}

static void
load_self(void)
{
	load_file(own_path, false);
}

/*
 * The node names this file first in LD_PRELOAD. PostgreSQL then checks and loads it like any module, after
 * shared_preload_libraries. Programs that the server runs must not inherit it.
 */
__attribute__((constructor)) static void
on_preload(void)
{
	const char *list = getenv("LD_PRELOAD");
	int			length = list ? strcspn(list, ":") : 0;

	if (list && length < MAXPGPATH && strstr(memcpy(own_path, list, length), "/appliance_commit_wait-"))
	{
		setenv("LD_PRELOAD", list + length + (list[length] == ':'), 1);
		shmem_startup_hook = load_self;
	}
}
