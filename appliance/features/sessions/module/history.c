/*
 * Keep the times in a client's stamp comparable with those of this server.
 *
 * A restore uses transaction IDs a second time, and pg_upgrade writes every catalog row again.
 */
#include "sessions.h"

#include <fcntl.h>
#include <sys/stat.h>
#include <unistd.h>

#include "access/timeline.h"
#include "access/xlog.h"
#include "access/xlog_internal.h"
#include "common/hashfn.h"
#include "utils/lsyscache.h"
#include "utils/memutils.h"

#if PG_VERSION_NUM >= 150000
#include "access/xlogrecovery.h"
#define insertion_timeline() GetWALInsertionTimeLine()
#define flushed_lsn() GetFlushRecPtr(NULL)
#define replaying_lsn(timeline) GetCurrentReplayRecPtr(timeline)
#else
#define insertion_timeline() ThisTimeLineID
#define flushed_lsn() GetFlushRecPtr()
#define replaying_lsn(timeline) GetXLogReplayRecPtr(timeline)
#endif

/*
 * upgrade/jobs/definition_times.py writes these files. The second holds the first transaction after pg_upgrade, and then for
 * each bucket of names the old version's newest catalog row, or 0.
 */
#define PENDING_TIMES_FILE "pgsql_tmp.appliance.definition_times"
#define TIMES_FILE "pg_stat/appliance_definition_times"
#define TIME_BUCKETS (1 << 20)

/* Return a number of the record that the last major upgrade has left, or 0. */
static uint64
read_time(uint32 index)
{
	static bool is_opened;
	static int	file = -1;
	struct stat found;
	uint64		time;

	if (!is_opened && stat(TIMES_FILE, &found) == 0 && found.st_size == (1 + TIME_BUCKETS) * sizeof(time))
		file = open(TIMES_FILE, O_RDONLY | O_CLOEXEC);
	is_opened = true;
	return file >= 0 && pread(file, &time, sizeof(time), index * sizeof(time)) == sizeof(time) ? time : 0;
}

static uint64
upgraded_at(void)
{
	static uint64 time;

	if (time == 0)
		time = read_time(0);
	return time;
}

/* The same as hashname() in SQL. */
uint32
hash_of_name(const char *name)
{
	return name ? hash_bytes((const unsigned char *) name, strlen(name)) : 0;
}

/* Return when a catalog row was written, leaving out pg_upgrade. A column has its table's name, and a schema has none. */
uint64
history_original_time(Oid schema, const char *name, int column, uint64 written_at)
{
	uint32		hash;
	uint64		original;

	if (written_at >= upgraded_at())
		return written_at;
	hash = MyDatabaseId + 31 * hash_of_name(get_namespace_name(schema)) + hash_of_name(name) + column;
	original = read_time(1 + hash % TIME_BUCKETS);
	return original != 0 ? original : written_at;
}

/* An upgrade records the times while the old version still serves. A migration after that makes them wrong. */
void
history_note_migration(void)
{
	unlink(PENDING_TIMES_FILE);
}

WalPoint
history_present(void)
{
	uint32		system = GetSystemIdentifier() ^ GetSystemIdentifier() >> 32;
	TimeLineID	timeline;
	XLogRecPtr	lsn;

	if (!RecoveryInProgress())
		return (WalPoint) {flushed_lsn(), insertion_timeline(), system};
	lsn = GetXLogReplayRecPtr(&timeline);
	return (WalPoint) {lsn, timeline, system};
}

/* Return a point after all transactions that have ended. A failover would use those of unflushed WAL again. */
WalPoint
history_flush(void)
{
	XLogRecPtr	end;

	if (RecoveryInProgress())
	{
		WalPoint	point = history_present();

		/* A commit is visible before the replay of its record has ended. */
		point.lsn = replaying_lsn(&point.timeline);
		return point;
	}
	end = GetXLogInsertRecPtr();

	/* At the start of a page, that position is after a header that has not been written yet. */
	if (XLogSegmentOffset(end, wal_segment_size) == SizeOfXLogLongPHD)
		end -= SizeOfXLogLongPHD;
	else if (end % XLOG_BLCKSZ == SizeOfXLogShortPHD)
		end -= SizeOfXLogShortPHD;
	XLogFlush(end);
	return history_present();
}

static bool
is_before_fork(WalPoint point, TimeLineID present)
{
	static List *ancestors;
	static TimeLineID descendant;
	ListCell   *cell;

	if (descendant != present)
	{
		MemoryContext outer = MemoryContextSwitchTo(TopMemoryContext);

		ancestors = readTimeLineHistory(present);
		descendant = present;
		MemoryContextSwitchTo(outer);
	}
	foreach(cell, ancestors)
	{
		TimeLineHistoryEntry *entry = lfirst(cell);

		if (entry->tli == point.timeline)
			return point.lsn <= entry->end;
	}
	return false;
}

/* Return whether this server has all the transactions that preceded another server's stamp. */
bool
history_includes(Stamp stamp)
{
	WalPoint	present = history_present();

	if (stamp.since > next_transaction())
		return false;
	if (stamp.taken_at.system != present.system)
		return stamp.since < upgraded_at();
	if (stamp.taken_at.timeline == present.timeline)
		return stamp.taken_at.lsn <= present.lsn;
	return is_before_fork(stamp.taken_at, present.timeline);
}

/* Return whether this server is a standby that may only be behind the stamp. */
bool
history_may_reach(Stamp stamp)
{
	WalPoint	present = history_present();

	return RecoveryInProgress() && stamp.taken_at.system == present.system && stamp.taken_at.timeline >= present.timeline;
}
