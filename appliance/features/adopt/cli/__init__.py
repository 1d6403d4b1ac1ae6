"""The implementation of `appliance adopt`."""
