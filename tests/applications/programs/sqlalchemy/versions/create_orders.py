from alembic import op
from sqlalchemy import Column, Integer

revision = "1"
down_revision = None


def upgrade():
    orders = op.create_table("orders", Column("id", Integer, primary_key=True), Column("amount", Integer))
    op.bulk_insert(orders, [{"amount": 5}])
