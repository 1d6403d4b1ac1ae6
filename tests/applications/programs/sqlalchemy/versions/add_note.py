from alembic import op
from sqlalchemy import BigInteger, Column, Text

revision = "2"
down_revision = "1"


def upgrade():
    op.add_column("orders", Column("note", Text, server_default="none"))
    op.alter_column("orders", "amount", type_=BigInteger)
    with op.get_context().autocommit_block():
        op.create_index("by_note", "orders", ["note"], postgresql_concurrently=True)


def downgrade():
    op.drop_column("orders", "note")
