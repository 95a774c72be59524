package dev.lockstep.repagent.history;

import dev.lockstep.repagent.agent.AgentStatus;
import dev.lockstep.repagent.site.HubSite;
import java.io.IOException;
import java.time.Duration;
import java.util.List;
import java.util.Set;
import java.util.function.Consumer;
import java.util.regex.Matcher;
import java.util.regex.Pattern;

/// An operator who follows the advice of the status, and knows which host has the right disks.
final class Operator {
    private static final long AMPLE_BYTES = 1 << 30;
    private static final Duration TIMEOUT = Duration.ofMinutes(10);
    private static final Pattern ACCEPT = Pattern.compile("lockstep hub accept \\w+ ([-\\w]+)");

    private final HubSite site;
    private final List<Machine> machines;
    private final Consumer<String> trace;
    private int marks;

    Operator(HubSite site, List<Machine> machines, Consumer<String> trace) {
        this.site = site;
        this.machines = machines;
        this.trace = trace;
    }

    /// Runs a command, and returns whether it has succeeded.
    boolean attempt(String command, Machine machine, Object... arguments) {
        String call = command + " " + machine.name + " " + List.of(arguments);
        try {
            trace.accept(call + ": " + site.execute(command, machine.name, arguments));
            return true;
        } catch (IOException e) {
            trace.accept(call + " fails: " + e.getMessage());
            return false;
        }
    }

    /// Repairs the link, and waits until a new recovery point equals the source's disks.
    void protect(Machine machine) throws IOException {
        machine.source.link.heal();
        followAdviceUntil(machine, "is not protected again", () -> isProtected(machine) && mark(machine));
        machine.mayNeedConsent = false;
    }

    boolean isProtected(Machine machine) throws IOException {
        return Set.of("protected", "testing").contains(site.state(machine.name));
    }

    private boolean mark(Machine machine) throws IOException {
        String name = "m" + ++marks;
        if (machine.source.status().state() != AgentStatus.State.PROTECTED
                || !attempt("hub-mark", machine, "name", name)) {
            return false;
        }
        Contents found = Contents.read(site, machine, "@" + name);
        found.requireEqual(machine.contents(), Invariant.POINT, "the new point " + machine.name + "@" + name);
        Set<String> listed =
                Set.copyOf(site.status(machine.name).path("volumes").findValuesAsString("name"));
        Invariant.TRUTH.require(listed.equals(machine.source.disks.keySet()), "the status lists the volumes " + listed);
        machine.points.check(false);
        return true;
    }

    void followAdviceUntil(Machine machine, String violation, HubSite.Condition goal) throws IOException {
        boolean isReached = site.within(TIMEOUT, () -> {
            followAdvice(machine);
            return goal.holds();
        });
        Invariant.ADVICE.require(isReached, machine.name + " " + violation);
    }

    void followAdvice(Machine machine) throws IOException {
        checkConsent(machine);
        Matcher consent = ACCEPT.matcher(problem(machine));
        if (consent.find() && advice(machine).contains(consent.group())) {
            attempt("hub-accept", machine, "agent", consent.group(1));
        }
        endPause(machine);
    }

    /// Fails on a request for consent that no move has permitted. Only a request about another host is always right.
    void checkConsent(Machine machine) throws IOException {
        String advice = advice(machine);
        boolean isAsked = ACCEPT.matcher(problem(machine)).find()
                || ACCEPT.matcher(advice).results().anyMatch(it -> !advice.contains("agent " + it.group(1)));
        Invariant.CONSENT.require(
                !isAsked || machine.consent == Moves.Consent.PERMITTED || machine.mayNeedConsent,
                "the hub asks for consent to the source of " + machine.name);
    }

    private String advice(Machine machine) throws IOException {
        return site.status(machine.name).path("advice").asString();
    }

    private static String problem(Machine machine) throws IOException {
        return machine.source.isRunning() ? machine.source.status().problem() : "";
    }

    void endPause(Machine machine) throws IOException {
        if (machine.test != null && site.state(machine.name).equals("paused")) {
            endTest(machine);
        }
    }

    void endTest(Machine machine) throws IOException {
        Contents found = Contents.read(site, machine, "@test");
        Invariant.DATA.require(
                found.isPartOf(machine.test) && machine.points.damagedBlocks.containsAll(found.unreadable()),
                "the disks of the recovery test have changed");
        site.execute("hub-test", machine.name, "end", true);
        machine.test = null;
    }

    /// Frees space, and restarts a hub that could not open a machine without it.
    void provideSpace() throws IOException {
        site.drive.setFreeBytes(AMPLE_BYTES);
        for (Machine machine : machines) {
            if (site.status(machine.name).path("advice").asString().contains("restart the hub")) {
                site.stopHub();
                startHub();
            }
        }
    }

    void startHub() throws IOException {
        site.startHub();
        for (Machine machine : machines) {
            machine.test = null;
            machine.points.hasHubRestarted = true;
        }
    }
}
