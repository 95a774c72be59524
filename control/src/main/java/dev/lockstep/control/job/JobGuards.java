package dev.lockstep.control.job;

import dev.lockstep.block.graph.Node;
import dev.lockstep.control.lookup.ExportTable;
import dev.lockstep.control.lookup.Names;
import dev.lockstep.qmp.QmpException;
import java.util.Map;
import java.util.concurrent.ConcurrentHashMap;

/// The guards of the running jobs. An existing export that a guard would reject serves no client meanwhile.
/// Thread-safe.
final class JobGuards {
    private final Map<String, Active> byJob = new ConcurrentHashMap<>();

    private record Active(JobGuard guard, ExportTable exports) {}

    void add(String job, JobGuard guard, Names names) {
        byJob.put(job, new Active(guard, names.exports()));
        names.exports().suspend(job, export -> {
            Node node = names.graph().target(export.edge());
            try {
                if (node != null) {
                    guard.check(node, !export.edge().capabilities().readOnly(), export.id());
                }
                return false;
            } catch (QmpException _) {
                return true;
            }
        });
    }

    void remove(String job) {
        Active ended = byJob.remove(job);
        if (ended != null) {
            ended.exports().resume(job);
        }
    }

    void check(Node node, boolean writes, String user) throws QmpException {
        for (Active active : byJob.values()) {
            active.guard().check(node, writes, user);
        }
    }
}
