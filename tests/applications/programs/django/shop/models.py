from django.db import models


class Order(models.Model):
    owner = models.TextField()
    amount = models.BigIntegerField(default=0)


class Item(models.Model):
    name = models.TextField(unique=True)
    code = models.IntegerField()
    created = models.DateTimeField(db_default=models.Value("2020-01-02 03:04:05+00"))

    class Meta:
        managed = False
        db_table = "items"
