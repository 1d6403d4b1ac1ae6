/*
 * Limit the pinned clients, so that the others always find a server connection.
 *
 * A client that would exceed a limit waits while some of the pins are new, because many end within moments.
 */
#include "sessions.h"

#include "common/hashfn.h"
#include "libpq/libpq-be.h"
#include "storage/latch.h"
#include "storage/proc.h"
#include "utils/timestamp.h"
#include "utils/wait_event.h"

#define SERVER_PERCENT 70		/* of max_connections; the routers have 80 */
#define LASTING_MS 2000
#define POLL_MS 5

/* The same as in cli/handlers/dsn_drivers.py. Many drivers show no hint, so they are part of the message. */
#define DRIVER_OPTIONS "prepare_threshold=None (psycopg), statement_cache_size=0 (asyncpg), prepareThreshold=0 (PgJDBC), " \
	"default_query_exec_mode=describe_exec (pgx 5), statement_cache_capacity=0 (pgx 4), prepare=false (postgres.js), " \
	"prepared_statements=false (Rails), PDO::ATTR_EMULATE_PREPARES=true (PHP), UseServerSidePrepare=0 (psqlODBC)"

static uint32 pool;				/* 0: it grows with its pinned clients */
static int	pool_limit;

/* Take the name of a pool with a fixed size, and that size. */
void
limits_set_pool(const char *name, int size)
{
	const char *key = psprintf("%s %s %u %u", MyProcPort->remote_host, name, MyDatabaseId, GetAuthenticatedUserId());

	pool = string_hash(key, strlen(key) + 1) | 1;
	pool_limit = Max(1, size - 1);
}

/* Count this client from now on, whatever the limits are. Return false if it counts already. */
bool
limits_enter(void)
{
	if (own_holder->counted_pid == MyProcPid)
		return false;
	own_holder->pool = pool;
	own_holder->counted_at = GetCurrentTimestamp();
	pg_write_barrier();
	own_holder->counted_pid = MyProcPid;
	return true;
}

/* Return whether the other clients leave no room. Only those that have counted for this long are considered. */
static bool
is_full(int age_ms)
{
	TimestampTz now = GetCurrentTimestamp();
	int			on_server = 0;
	int			in_pool = 0;

	pg_memory_barrier();		/* of two that enter at once, at least one sees the other */
	for (int i = 0; i < MaxBackends; i++)
	{
		Holder	   *other = &shared->holders[i];

		if (other->counted_pid == 0 || other->counted_pid == MyProcPid || other->counted_pid != ProcGlobal->allProcs[i].pid)
			continue;
		if (age_ms > 0 && llabs(now - other->counted_at) < age_ms * 1000)
			continue;
		on_server++;
		in_pool += other->pool == pool;
	}
	return on_server * 100 >= MaxConnections * SERVER_PERCENT || (pool != 0 && in_pool >= pool_limit);
}

static void
refuse(Reason reason, int level)
{
	const char *remedy = "turn off the driver's statement cache: " DRIVER_OPTIONS;

	if (reason != REASON_PREPARE)
		remedy = psprintf("this one would be pinned for %s", reason_names[reason]);
	status_count_refusal(REASON_POOL_FULL);
	ereport(level, errcode(ERRCODE_TOO_MANY_CONNECTIONS), errmsg("too many pooled clients are pinned to a server connection; %s", remedy),
			errhint("`appliance status` lists the pinned clients. More fit with a higher max_connections, or a larger pool."));
}

/* Return once this client may be pinned, or raise an error of this level. */
void
limits_admit(Reason reason, int level)
{
	while (limits_enter() && is_full(0))
	{
		own_holder->counted_pid = 0;
		if (is_full(LASTING_MS))
			refuse(reason, level);
		WaitLatch(MyLatch, WL_LATCH_SET | WL_TIMEOUT | WL_EXIT_ON_PM_DEATH, POLL_MS, PG_WAIT_EXTENSION);
		ResetLatch(MyLatch);
		CHECK_FOR_INTERRUPTS();
	}
}
