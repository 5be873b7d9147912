"""The servers of this run. See ../../conformance/README.md."""

import json
import os
from pathlib import Path

from approval_client import Gate, proto

RUN = json.loads(Path(os.environ["CONFORMANCE"]).read_text())


def cases(name):
    return json.loads(Path(RUN["cases"], name).read_text())


class Approver(Gate):
    def __init__(self, url=RUN["authority"], token_file=RUN["tokens"]["approver"]):
        super().__init__(url, token_file)

    def approvals(self, workspace):
        """The approvals of a workspace, the newest first."""
        return self.call(proto.ListApprovalsRequest(workspace_ids=[workspace])).approvals

    def results(self, workspace):
        return [approval.result for approval in self.approvals(workspace)]

    def decide_newest(self, workspace, decision=proto.DECISION_APPROVE):
        """Decides the newest approval of a workspace, which must be pending."""
        newest = self.approvals(workspace)[0]
        assert newest.state == proto.APPROVAL_STATE_PENDING
        self.call(proto.DecideRequest(approval_id=newest.id, decision=decision, reason="as discussed"))

    def until_event(self, workspace, event_type):
        follow = proto.WatchApprovalsRequest(start=proto.WATCH_START_OLDEST, workspace_ids=[workspace])
        next(None for event, _ in self.subscribe(follow) if getattr(event, "type", 0) == event_type)

    def cancel(self, workspace):
        """Cancels the pending approval of a workspace with a short stop."""
        stop = self.call(proto.StopRequest(workspace_id=workspace, reason="a test")).stop
        self.until_event(workspace, proto.EVENT_TYPE_CANCELLED)
        self.call(proto.ResumeRequest(stop_id=stop.id, reason="a test"))
