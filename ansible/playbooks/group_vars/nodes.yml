---
# Half the round trips. Where sudo insists on a terminal: -e ansible_pipelining=false.
ansible_pipelining: true
