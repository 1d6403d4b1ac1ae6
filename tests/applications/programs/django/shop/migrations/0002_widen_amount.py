from django.contrib.postgres.operations import AddIndexConcurrently
from django.db import migrations, models


class Migration(migrations.Migration):
    atomic = False
    dependencies = (("shop", "0001_initial"),)
    operations = (
        migrations.AlterField("Order", "amount", models.BigIntegerField(default=0)),
        AddIndexConcurrently("Order", models.Index(fields=["amount"], name="by_amount")),
    )
