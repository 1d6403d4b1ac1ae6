from django.db import migrations, models


class Migration(migrations.Migration):
    operations = (
        migrations.CreateModel(
            "Tenant",
            [("id", models.AutoField(primary_key=True)), ("schema_name", models.CharField(max_length=63, unique=True))],
        ),
        migrations.CreateModel(
            "Domain",
            [
                ("id", models.AutoField(primary_key=True)),
                ("domain", models.CharField(max_length=253, unique=True)),
                ("is_primary", models.BooleanField(default=True)),
                ("tenant", models.ForeignKey("customers.Tenant", models.CASCADE, related_name="domains")),
            ],
        ),
    )
