/* The session module makes transaction pooling safe for clients with session state. See docs/internals/sessions.md. */
#ifndef APPLIANCE_SESSIONS_H
#define APPLIANCE_SESSIONS_H

#include "postgres.h"

/* libpq/libpq.h would include the headers of these libraries, which a host may lack. The module uses neither. */
#undef ENABLE_GSS
#undef USE_OPENSSL

#include "access/htup.h"
#include "access/xact.h"
#include "catalog/objectaccess.h"
#include "miscadmin.h"
#include "nodes/parsenodes.h"
#include "nodes/plannodes.h"
#include "utils/guc.h"
#include "utils/plancache.h"

#include "state.h"

#define STATUS_PARAMETER "appliance.session_module"
#define SESSION_PORT_HINT "Use the session port of the router, or a direct connection."
#define MOST_BACKENDS (1 << 18) /* PostgreSQL's own limit */
#define MOST_TALLIES 4096
#define SHAPE_SLOTS 65536

typedef enum PoolMode
{
	DIRECT,						/* no pooler has marked the connection, or its session has begun */
	DEDICATED,					/* the session port: only the start-up parameters are handled */
	PINNING,
	REFUSING
} PoolMode;

/* Why a client keeps its server connection, or gets an error. */
typedef enum Reason
{
	NO_REASON,
	REASON_LISTEN,
	REASON_ADVISORY_LOCK,
	REASON_TEMPORARY_OBJECT,
	REASON_HELD_CURSOR,
	REASON_PREPARE,
	REASON_LOAD,
	REASON_SETTING,
	REASON_HIDDEN_STATE,
	REASON_UNNAMED_STATEMENT,
	REASON_CURRVAL,				/* never pins */
	REASONS
} Reason;

/* A backend that a client keeps. The entry counts only while PostgreSQL's process of that number has this pid. */
typedef struct Holder
{
	int			pid;
	Reason		reason;			/* NO_REASON on the session port */
	int			drained_pid;	/* the node has asked to drain this backend alone */
} Holder;

/* The counts for one role in one database. Those of the database itself have no role. */
typedef struct Tally
{
	uint64		key;			/* 0: unused, as all later ones are */
	uint32		refused[REASONS];
	uint32		migrations;
	uint32		sequences_set;
	uint32		sequence_reports;
	bool		reads_sequences;
} Tally;

typedef struct ShapeSlot
{
	uint64		key_and_identity;
	uint32		key;			/* claims the slot; 0: it is empty */
	uint32		layout;
	uint32		search_path;	/* of the last use; 0 with a temporary table */
	uint64		written_at;		/* the definition of the last use */
	uint32		changes;		/* those that no migration has caused */
	TimestampTz changes_expire;

	/* These never decrease. */
	uint64		defined_at;		/* when the statement got the slot */
	uint64		evicted_at;		/* when it took the slot from another, so its own history may be lost */
	uint64		latest_stamp;	/* of the clients that have used a shape */
	uint64		latest_number;	/* of the stamps of the clients that were sent a shape */
	uint64		retyped_number; /* the same, when a migration last made a change that they could misread */
	uint64		changed_at;
	uint64		retyped_at;		/* the last change that a client could misread */
} ShapeSlot;

/* All processes of the server map this. It outlives a crash of one of them, so it has no locks. */
typedef struct Shared
{
	uint32		schema_changes;
	int64		drain_until_ms;
	uint32		server;			/* differs between members, and between starts */
	uint64		stamp_since;	/* for the next client that learns a shape; 0: take a new one */
	uint64		stamp_number;
	uint64		stamp_lsn;
	uint64		stamp_timeline;
	Tally		tallies[MOST_TALLIES];
	ShapeSlot	shapes[SHAPE_SLOTS];
	Holder		holders[MOST_BACKENDS];
} Shared;

typedef struct WalPoint
{
	uint64		lsn;
	uint32		timeline;
	uint32		system;			/* a major upgrade changes it, and begins the timelines again */
} WalPoint;

/* When and where a client has learned the types of prepared statements. See descriptions.c. */
typedef struct Stamp
{
	uint64		since;			/* the oldest open transaction before it learned any; 0: it knows none */
	uint64		number;			/* the server raises it with each migration */
	WalPoint	taken_at;		/* after the end of all older transactions */
	uint32		server;			/* 0: several */
	uint32		search_path;	/* 0: several */
	int			includes_parameters;
} Stamp;

/* The types of a statement's parameters, or its result columns. */
typedef struct Shape
{
	uint32		identity;
	uint32		layout;			/* for parameters, all integers count as one type here */
	List	   *prefixes;		/* for a result, the identities of its first columns */
} Shape;

typedef struct Definition
{
	uint64		written_at;
	bool		is_temporary;
} Definition;

/* How a shape relates to the one that a client may know. */
typedef enum Knowledge
{
	SHAPE_SAME,
	SHAPE_EXTENDED,				/* added columns, or integer parameters of other sizes: nothing can be misread */
	SHAPE_RETYPED,
	SHAPE_UNKNOWN,
	SHAPE_AMBIGUOUS				/* the client may use both shapes, and could misread one */
} Knowledge;

/* The settings that cannot be carried have their names in `kept`. */
typedef struct Session
{
	State		carried;
	State		kept;
} Session;

extern PoolMode mode;
extern Shared *shared;

/* caches.c */
extern uint64 cache_drops;
extern void caches_start(void);
extern void caches_outdate(void);
extern void caches_note_setting(const char *name);
extern void caches_note_set_clause(HeapTuple function);
extern void caches_note_new_function(Oid function);
extern void caches_release(void);

/* carrier.c */
extern Stamp client_stamp;
extern bool carrier_stamp_is_ahead(void);
extern void carrier_start(const char *startup_parameters);
extern bool carrier_receive(PlannedStmt *plan, const char *text);
extern void carrier_note_statement(void);
extern void carrier_before_commit(void);
extern void carrier_after_transaction(bool committed);
extern bool carrier_answers_pooler(void);
extern void carrier_report(bool pins);
extern void carrier_mask(const char *text);
extern const Session *carrier_session(void);
extern bool carrier_put(char kind, const char *name, const char *value);
extern void carrier_remove_all(char kind);

/* definitions.c */
extern Definition definition_of(List *queries);
extern Oid	wire_type(Oid type);
extern Shape parameter_shape(const Oid *types, int count);
extern Shape result_shape(TupleDesc result);
extern uint64 next_transaction(void);
extern uint64 full_transaction_id(TransactionId past);
extern bool names_current_time(const char *text);

/* descriptions.c */
extern void descriptions_record(uint64 key, Shape shape, Definition definition, bool is_kept);
extern Knowledge descriptions_check(uint64 key, Shape shape, Definition definition);
extern bool descriptions_have_changed(uint64 key, Shape shape, Definition definition);
extern bool descriptions_can_learn(void);
extern void descriptions_renew_stamp(void);

/* drain.c */
extern void drain_start(void);
extern void drain_order(const char *milliseconds);
extern void drain_order_backends(const char *pids);
extern void drain_note_statement(void);
extern void drain_note_shared(void);
extern void drain_note_held(Reason reason, bool expects_more);
extern void drain_explain(ErrorData *error);

/* functions.c */
extern void functions_start(void);
extern void functions_check_builtin(Oid function);
extern void functions_check_block(DoStmt *block);

/* history.c */
extern uint32 hash_of_name(const char *name);
extern uint64 history_original_time(Oid schema, const char *name, int column, uint64 written_at);
extern void history_note_migration(void);
extern WalPoint history_present(void);
extern WalPoint history_flush(void);
extern bool history_includes(Stamp stamp);
extern bool history_may_reach(Stamp stamp);

/* migrations.c */
extern bool migrations_can_result_from(Node *statement);
extern void migrations_note_statement(Node *statement);
extern void migrations_note_object(ObjectAccessType access, Oid class, Oid object, int column, void *argument);
extern void migrations_after_transaction(bool committed);

/* pins.c */
extern void pins_start(void);
extern void pins_refuse(Reason reason);
extern void pins_hold(Reason reason);
extern void pins_hold_during(CachedPlanSource *source);
extern void pins_check_statement(Node *statement, bool is_from_client);
extern void pins_before_commit(void);
extern void pins_after_transaction(bool committed);
extern Reason pins_reason(void);

/* sequences.c */
extern void sequences_before_statement(void);
extern void sequences_before_use(bool is_read);
extern void sequences_release(void);
extern void sequences_explain(ErrorData *error);

/* settings.c */
extern List *settings_changed(void);
extern List *settings_from_login(void);
extern const char *settings_value(const char *name);
extern bool settings_are_tracked(const char *name);
extern void settings_stop_reports(const char *name);
extern void settings_read_startup(List *changed, const State *login_defaults, State *state);
extern void settings_make_default(const State *state);
extern void settings_apply(const State *old, State *state, List *changed);
extern void settings_record(List *changed, Session *session, bool may_refuse);
extern void settings_after_reset(const State *state, VariableSetStmt *statement);
extern void settings_warn(void);

/* statements.c */
extern void statements_start(void);
extern void statements_after_parse(void);
extern void statements_describe(char *parameter_description);
extern void statements_after_bind(void);
extern void statements_describe_portal(void);
extern void statements_release(void);
extern void statements_before_execution(const char *text);
extern bool statements_is_foreign_deallocate(Node *statement);
extern void statements_explain(ErrorData *error);

/* status.c */
extern const char *reason_name(Reason reason);
extern Tally *status_tally(Oid role);
extern void status_count_refusal(Reason reason);
extern void status_hold(Reason reason);
extern void status_release(void);
extern int	status_holder_pid(int number);
extern void status_define(bool for_node);

/* unnamed.c */
extern void unnamed_after_parse(CachedPlanSource *source);
extern void unnamed_after_error(void);
extern bool unnamed_awaits_bind(void);
extern void unnamed_release(void);
extern void unnamed_explain(ErrorData *error);

/* wire.c */
extern void wire_start(void);
extern void wire_note_statement(void);
extern void wire_send_parameter(const char *name, const char *value);

static inline bool
is_pooled(void)
{
	return mode == PINNING || mode == REFUSING;
}

static inline bool
is_raised_by(ErrorData *error, const char *function)
{
	return error->funcname && strcmp(error->funcname, function) == 0;
}

#endif
