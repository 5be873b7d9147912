"""Fills a new database with two tenants."""

import tenants
from tenants import Member, SignUp

for tenant in "acme", "globex":
    owner = tenants.sign_up(SignUp(tenant=tenant, name="olivia"))
    for name in "omar", "oscar":
        tenants.add_member(owner, Member(name=name, is_owner=True))
    for member in Member(name="lena", leads="team"), Member(name="sam"):
        tenants.add_member(owner, member)
