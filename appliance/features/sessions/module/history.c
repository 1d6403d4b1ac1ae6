/*
 * Keep the times in a client's stamp comparable with those of this server.
 *
 * A restore uses transaction IDs a second time, and pg_upgrade writes every catalog row again.
 */
#include "sessions.h"

#include <fcntl.h>
#include <sys/mman.h>
#include <sys/stat.h>
#include <unistd.h>

#include "access/timeline.h"
#include "access/xlog.h"
#include "common/hashfn.h"
#include "utils/memutils.h"

#if PG_VERSION_NUM >= 150000
#include "access/xlogrecovery.h"
#define insertion_timeline() GetWALInsertionTimeLine()
#else
#define insertion_timeline() ThisTimeLineID
#endif

/* upgrade/jobs/definition_times.py writes these files. */
#define PENDING_TIMES_FILE "pgsql_tmp.appliance.definition_times"
#define TIMES_FILE "pg_stat/appliance_definition_times"
#define TIME_BUCKETS 65536

typedef struct DefinitionTimes
{
	uint64		upgraded_at;	/* the first transaction after pg_upgrade */
	uint64		by_name[TIME_BUCKETS];	/* the old version's newest catalog row; 0: it had no such name */
} DefinitionTimes;

/* Return NULL unless the last major upgrade has left its record in this data directory. */
static const DefinitionTimes *
times_before_upgrade(void)
{
	static bool has_looked;
	static void *times = MAP_FAILED;
	int			file = has_looked ? -1 : open(TIMES_FILE, O_RDONLY | O_CLOEXEC);
	struct stat found;

	has_looked = true;
	if (file >= 0)
	{
		if (fstat(file, &found) == 0 && found.st_size == sizeof(DefinitionTimes))
			times = mmap(NULL, sizeof(DefinitionTimes), PROT_READ, MAP_PRIVATE, file, 0);
		close(file);
	}
	return times == MAP_FAILED ? NULL : times;
}

/* Return when a catalog row was written, leaving out pg_upgrade. A column has the name of its table here. */
uint64
history_original_time(const char *name, uint64 written_at)
{
	const DefinitionTimes *times = times_before_upgrade();
	uint32		hash;
	uint64		original;

	if (times == NULL || name == NULL || written_at >= times->upgraded_at)
		return written_at;
	hash = hash_bytes((const unsigned char *) name, strlen(name));	/* the same as hashname() */
	original = times->by_name[(hash + MyDatabaseId) % TIME_BUCKETS];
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
	TimeLineID	timeline;
	XLogRecPtr	lsn;

	if (!RecoveryInProgress())
		return (WalPoint) {GetXLogInsertRecPtr(), insertion_timeline()};
	lsn = GetXLogReplayRecPtr(&timeline);
	return (WalPoint) {lsn, timeline};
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
	const DefinitionTimes *times = times_before_upgrade();
	TimeLineID	present = history_present().timeline;

	if (stamp.since > next_transaction())
		return false;
	if (times != NULL && stamp.since < times->upgraded_at)	/* its timeline is one of the old version's */
		return true;
	return stamp.taken_at.timeline == present || is_before_fork(stamp.taken_at, present);
}
