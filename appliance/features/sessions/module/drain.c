/*
 * Close the connections that clients keep, each exactly between two transactions, before a planned stop.
 *
 * The node sets a deadline in shared memory, and signals those backends. One that is busy closes when it has answered.
 */
#include "sessions.h"

#include <poll.h>
#include <signal.h>
#include <sys/socket.h>
#include <time.h>

#include "libpq/libpq.h"
#include "port/atomics.h"
#include "storage/ipc.h"
#include "storage/latch.h"
#include "storage/proc.h"
#include "tcop/tcopprot.h"
#include "utils/timeout.h"
#include "utils/timestamp.h"

#define DRAIN_SIGNAL SIGUSR2	/* a client's backend otherwise ignores it */

/*
 * For a client that is in the middle of a query, although its server connection is idle. asyncpg's pool also needs it: that
 * resets the connection after each use, and raises an error of the reset to the caller whose statement has committed.
 */
#define GRACE_MS 100
#define POOL_RESET "RESET ALL"

#define LINGER_MS 1000
#define QUIET_MS 100
#define FIRST_INPUT_MS 10

static TimeoutId grace_timeout;

/* The start of the client's last message, if that has been answered and no transaction is open. Otherwise 0. */
static volatile TimestampTz idle_after;
static volatile sig_atomic_t is_in_grace;
static volatile sig_atomic_t is_closing;
static bool has_sent_error;

static bool allows_only_reset;	/* the next statement would begin a new use of the connection */
static bool has_statement;		/* one has run since the connection was last idle */
static bool is_reset;			/* of the first such statement */

static int64
now_ms(void)
{
	struct timespec now;

	clock_gettime(CLOCK_MONOTONIC, &now);
	return (int64) now.tv_sec * 1000 + now.tv_nsec / 1000000;
}

static bool
is_draining(void)
{
	if (((volatile Holder *) own_holder)->drained_pid == MyProcPid)
		return true;
	return shared->drain_until_ms != 0 && now_ms() < shared->drain_until_ms;
}

/*
 * Signal handlers call this. PostgreSQL notes the time when it begins to process a message, and checks for interrupts
 * before it executes anything. A message that has just arrived therefore has no effect.
 */
static void
close_if_idle(void)
{
	bool		is_idle = idle_after != 0 && idle_after == GetCurrentStatementStartTimestamp();

	if (!is_idle || is_in_grace || !is_draining())
		return;
	is_closing = true;
	ProcDiePending = true;
	InterruptPending = true;
	SetLatch(MyLatch);
}

static void
on_signal(SIGNAL_ARGS)
{
	int			saved_errno = errno;

	close_if_idle();
	errno = saved_errno;
}

static void
on_end_of_grace(void)
{
	is_in_grace = false;
	close_if_idle();
}

/*
 * PgBouncer adds an error of its own when a server closes, and drivers misread two errors. The header of a long notice makes
 * that one part of a message that never ends, so the client sees what a direct connection gives: one error, and the end.
 */
static void
hide_error_of_pooler(void)
{
	static char header[] = {'N', 0, 0, 0x04, 0};

	if (pq_flush_if_writable() == 0 && !pq_is_send_pending())
		secure_write(MyProcPort, header, sizeof(header));
}

/* Return at the end of the input, or when none has come for a while. */
static void
discard_input(int first_wait_ms, int later_wait_ms)
{
	struct pollfd input = {.fd = MyProcPort->sock, .events = POLLIN};
	int64		until_ms = now_ms() + LINGER_MS;
	char		ignored[8192];

	for (int wait_ms = first_wait_ms; now_ms() < until_ms; wait_ms = later_wait_ms)
	{
		int			ready = poll(&input, 1, wait_ms);

		if (ready == 0 || (ready > 0 && recv(input.fd, ignored, sizeof(ignored), MSG_DONTWAIT) <= 0))
			return;
	}
}

/*
 * Closing a socket with unread input resets it, which loses the answers of commits that are still on their way. That holds
 * for PgBouncer's socket to the client too, so a client that sends without waiting may finish first.
 */
static void
close_gently(int code, Datum unused)
{
	if (!has_sent_error)
		return;
	hide_error_of_pooler();
	discard_input(FIRST_INPUT_MS, QUIET_MS);
	secure_close(MyProcPort);
	shutdown(MyProcPort->sock, SHUT_WR);
	discard_input(LINGER_MS, LINGER_MS);
}

void
drain_start(void)
{
	grace_timeout = RegisterTimeout(USER_TIMEOUT, on_end_of_grace);
	pqsignal(DRAIN_SIGNAL, on_signal);
	on_proc_exit(close_gently, 0);
}

static void
require_superuser(void)
{
	if (!superuser())
		ereport(ERROR, errcode(ERRCODE_INSUFFICIENT_PRIVILEGE), errmsg("only a superuser can drain the poolers' sessions"));
}

static void
wake(int number)
{
	int			pid;

	pg_memory_barrier();		/* a backend that is not listed yet will see the order */
	if ((pid = status_holder_pid(number)) != 0)
		kill(pid, DRAIN_SIGNAL);
}

/* Drain all backends for this long. */
void
drain_order(const char *milliseconds)
{
	int			duration_ms = 0;

	require_superuser();
	if (milliseconds != NULL && (!parse_int(milliseconds, &duration_ms, GUC_UNIT_MS, NULL) || duration_ms < 0))
		ereport(ERROR, errcode(ERRCODE_INVALID_PARAMETER_VALUE), errmsg("invalid duration of the drain: \"%s\"", milliseconds));
	shared->drain_until_ms = duration_ms == 0 ? 0 : now_ms() + duration_ms;
	for (int i = 0; i < MaxBackends && duration_ms > 0; i++)
		wake(i);
}

/* Drain some backends from now on, as when their pooler stops. The numbers are separated by spaces. */
void
drain_order_backends(const char *pids)
{
	char	   *end;

	require_superuser();
	for (; pids != NULL && *pids != '\0'; pids = end)
	{
		long		pid = strtol(pids, &end, 10);

		if (end == pids || pid <= 0)
			ereport(ERROR, errcode(ERRCODE_INVALID_PARAMETER_VALUE), errmsg("invalid list of backends: \"%s\"", pids));
		for (int i = 0; i < MaxBackends; i++)
		{
			if (ProcGlobal->allProcs[i].pid != pid)
				continue;
			shared->holders[i].drained_pid = pid;
			wake(i);
		}
	}
}

/* Call this before a statement has any effect. */
void
drain_note_statement(void)
{
	bool		must_be_reset = allows_only_reset;

	allows_only_reset = false;
	if (!has_statement)			/* a function can run many, and the text can be long */
		is_reset = debug_query_string != NULL && strstr(debug_query_string, POOL_RESET) != NULL;
	has_statement = true;
	if (must_be_reset && !is_reset && is_draining())
	{
		is_closing = true;
		ereport(FATAL, errcode(ERRCODE_ADMIN_SHUTDOWN), errmsg("terminating connection due to administrator command"));
	}
}

void
drain_note_shared(void)
{
	allows_only_reset = false;
	has_statement = false;
	idle_after = 0;
	status_release();
}

/* Call this after an idle ReadyForQuery, if the client keeps the connection. */
void
drain_note_held(Reason reason, bool expects_more)
{
	bool		needs_grace;

	status_hold(reason);
	if (reason == REASON_PREPARE)	/* drivers such as PDO close a statement right after its use */
		expects_more = !TimestampDifferenceExceeds(own_holder->counted_at, GetCurrentTimestamp(), GRACE_MS);
	needs_grace = expects_more || (has_statement && !is_reset);
	allows_only_reset = !expects_more;
	has_statement = false;
	pq_flush();					/* a backend that is terminated while it waits to write drops its answer */
	if (needs_grace)
		enable_timeout_after(grace_timeout, GRACE_MS);
	is_in_grace = needs_grace;
	if (needs_grace && !get_timeout_active(grace_timeout)) /* this process was not scheduled for that long */
		is_in_grace = false;
	idle_after = GetCurrentStatementStartTimestamp();
	pg_memory_barrier();
	close_if_idle();
}

/* The message and its code stay those of a shutdown, which drivers and pools know. */
void
drain_explain(ErrorData *error)
{
	bool		is_drained = is_closing && error->sqlerrcode == ERRCODE_ADMIN_SHUTDOWN;
	bool		is_own = error->sqlerrcode == ERRCODE_CRASH_SHUTDOWN || error->sqlerrcode == ERRCODE_TOO_MANY_CONNECTIONS;

	if (error->elevel != FATAL)
		return;
	has_sent_error = error->output_to_client && (is_drained || is_own);
	if (!is_drained)
		return;
	error->detail = pstrdup("The server is about to stop. No transaction was open, and no further statement has run.");
	error->hint = pstrdup("Connect again, and repeat the statement.");
}
