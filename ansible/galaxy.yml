---
namespace: pg_appliance
name: cluster
version: 0.7.0-dev1
readme: README.md
authors: [The pg-appliance authors]
description: Three hosts in, one highly available PostgreSQL out.
license: [MIT]
repository: ""
tags: [database, postgresql]
build_ignore: [playbooks/collections, ansible.cfg, .ansible, .yamllint]
