"""Judges the answers that `router/tests/conformance/run` has got as an identity without roles."""

import json
import sys

PUBLIC = {f"GET /api/v1/{path}" for path in ("livez", "readyz", "openapi.json", "cluster")}

calls, denied, succeeded = set(), set(), {}
with open(sys.argv[1]) as file:
    answers = [json.loads(line) for line in file]
for call, status, body in answers:
    calls.add(call)
    statuses = [status]
    # These two are lists of calls, which need no right themselves.
    if (call, status) == ("POST /api/v1/batch", 200):
        statuses = [item["status"] for item in json.loads(body)["responses"]]
    if (call, status) == ("POST /api/v1/fence/check", 200):
        statuses = [200 for _ in json.loads(body)["results"]]
    if any(status < 400 for status in statuses):
        succeeded[call] = body[:200]
    if 403 in statuses and "access-denied" in body:
        denied.add(call)
wrong = {call: body for call, body in succeeded.items() if call not in PUBLIC}
assert not wrong, f"these calls succeed without a role: {wrong}"
assert set(succeeded) == PUBLIC, f"these public calls fail: {PUBLIC - set(succeeded)}"
# A call that fails for another reason proves nothing.
assert denied == calls - PUBLIC, f"no rule was asked for: {calls - PUBLIC - denied}"
print(f"without roles: {len(answers)} requests; {len(denied)} calls are denied, {len(PUBLIC)} are public")
