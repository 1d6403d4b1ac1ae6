/*
 * Disconnect a client if a change of the server may have taken something from it.
 *
 * A direct client learns of the change through its broken connection. A pooled one carries two marks instead. They are
 * the same for many clients, so they cause few handovers.
 */
#include "sessions.h"

#include "catalog/namespace.h"
#include "catalog/pg_inherits.h"
#include "utils/lsyscache.h"
#include "utils/rel.h"

#define LAST_LOSS "appliance.last_loss" /* the node changes it with each new primary that may lack commits */
#define LOSS_MARK ",l"
#define SERVER_MARK ",w"
#define STAMP_MARK ",s"			/* of revision 3, for a client with statements that its pooler has shared */

static uint32 known_loss;
static uint32 needed_server;	/* it alone has some of the client's data; 0: there are none */
static uint32 reported_server;
static const char *lost;		/* why the present client must not go on */

static uint32
mark_in(const char *piece, const char *mark, uint32 otherwise)
{
	const char *found = strstr(piece, mark);

	return found ? strtoul(found + strlen(mark), NULL, 16) : otherwise;
}

/* Take the last piece of the next client. That of a new client has no marks. */
void
losses_receive(const char *piece)
{
	const char *setting = GetConfigOption(LAST_LOSS, true, false) ? GetConfigOptionResetString(LAST_LOSS) : NULL;
	uint32		last_loss = setting ? strtoul(setting, NULL, 16) : 0;

	known_loss = mark_in(piece, LOSS_MARK, last_loss);
	needed_server = mark_in(piece, SERVER_MARK, 0);
	if (last_loss != 0 && last_loss != known_loss)
		lost = "A restore or a failover may have undone commits.";
	else if (needed_server != 0 && needed_server != shared->server)
		lost = "The client has used an unlogged table, or has committed with a lowered synchronous_commit.";
	else if (strstr(piece, STAMP_MARK) != NULL)
		lost = "The client's prepared statements were on the earlier server.";
	else
		lost = NULL;
}

const char *
losses_marks(void)
{
	reported_server = needed_server;
	return psprintf(needed_server ? LOSS_MARK "%x" SERVER_MARK "%x" : LOSS_MARK "%x", known_loss, needed_server);
}

/* Call this before a client's statement. PgBouncer would not pass on an error of the handover. */
void
losses_check(void)
{
	if (lost != NULL)
		ereport(FATAL, errcode(ERRCODE_CRASH_SHUTDOWN),
				errmsg("terminating connection because the server has changed, and may lack data of this client"),
				errdetail("%s", lost), errhint("Connect again. The present statement has not run."));
}

bool
losses_need_report(void)
{
	return needed_server != reported_server;
}

/* A read counts too, because another connection of the application may have filled the table. A cursor's view can be gone. */
static void
note_use(Oid relation)
{
	if (OidIsValid(relation) && get_rel_relkind(relation) != '\0' && get_rel_persistence(relation) == RELPERSISTENCE_UNLOGGED)
		needed_server = shared->server;
}

/* Call this at the end of each query, also of those in functions and triggers. */
void
losses_note_query(QueryDesc *query)
{
	ListCell   *cell;

	foreach(cell, query->plannedstmt->rtable)
		note_use(((RangeTblEntry *) lfirst(cell))->relid);
	foreach(cell, query->estate->es_tuple_routing_result_relations)
		note_use(RelationGetRelid(((ResultRelInfo *) lfirst(cell))->ri_RelationDesc));
}

void
losses_note_utility(Node *statement)
{
	RangeVar   *copied = IsA(statement, CopyStmt) ? ((CopyStmt *) statement)->relation : NULL;
	Oid			table = copied ? RangeVarGetRelid(copied, NoLock, true) : InvalidOid;
	ListCell   *cell;

	foreach(cell, OidIsValid(table) ? find_all_inheritors(table, NoLock, NULL) : NIL)
		note_use(lfirst_oid(cell));
}

/* The catalog does not show it yet. SET UNLOGGED creates one too. */
void
losses_note_new_relation(Oid relation)
{
	Relation	opened = RelationIdGetRelation(relation);

	if (opened == NULL)
		return;
	if (opened->rd_rel->relpersistence == RELPERSISTENCE_UNLOGGED)
		needed_server = shared->server;
	RelationClose(opened);
}

void
losses_before_commit(void)
{
	if (synchronous_commit < SYNCHRONOUS_COMMIT_REMOTE_WRITE && TransactionIdIsValid(GetTopTransactionIdIfAny()))
		needed_server = shared->server;
}
