package dev.lockstep.repagent.history;

import dev.lockstep.block.Seeds;
import dev.lockstep.repagent.site.HubSite;
import java.io.IOException;
import java.time.Duration;
import java.util.ArrayList;
import java.util.Collections;
import java.util.List;
import java.util.Random;
import java.util.stream.Stream;

/// One history of a hub and two machines: a series of [Moves], after each of which the [Invariant]s are checked. A
/// slow link, a wrong clock, a recovery test or a failover lasts into the following moves. In the end the operator
/// protects both machines on their source hosts, and every listed point is read again.
///
/// The seed decides the moves. The threads are real, so their timing differs from run to run.
final class HubHistory {
    final HubSite site;
    final Random random = new Random(0);
    final List<Machine> machines = new ArrayList<>();
    final Operator operator;
    final FailoverMoves failovers;

    private final long seed;
    private final Random plan;
    private final List<Moves.Move> moves = new ArrayList<>();
    private final List<String> trace = new ArrayList<>();

    HubHistory(long seed, HubSite site) {
        this.seed = seed;
        this.site = site;
        plan = Seeds.scrambled(seed);
        operator = new Operator(site, machines, this::trace);
        failovers = new FailoverMoves(this);
        Stream.of(failovers, new SourceMoves(this), new HubMoves(this)).forEach(group -> moves.addAll(group.all()));
    }

    /// Makes random moves. Consecutive seeds begin with each kind in turn.
    void run(int length) throws IOException {
        run(List.of(moves.get(Math.floorMod(seed, moves.size()))), length);
    }

    /// Deals all kinds of moves to `parts` consecutive seeds, and makes the share of this one.
    void runShare(long firstSeed, int parts) throws IOException {
        List<Moves.Move> deck = new ArrayList<>(moves);
        Collections.shuffle(deck, Seeds.scrambled(firstSeed));
        int part = Math.floorMod(seed, parts);
        run(deck.subList(part * deck.size() / parts, (part + 1) * deck.size() / parts), 0);
    }

    /// Makes one move that is not among the usual ones.
    void run(Moves.Move move) throws IOException {
        run(List.of(move), 0);
    }

    private void run(List<Moves.Move> opening, int length) throws IOException {
        try {
            start();
            for (Moves.Move move : opening) {
                move(move, machines.getFirst());
            }
            for (int step = opening.size(); step < length; step++) {
                move(machines.get(plan.nextInt(4) / 3));
            }
            trace("== the faults end");
            for (Machine machine : machines) {
                failovers.failBackIfOnHub(machine);
                operator.protect(machine);
            }
            check(true);
        } catch (IOException | RuntimeException | AssertionError e) {
            traceStatus();
            throw new AssertionError("history %d: %s%n%s".formatted(seed, e.getMessage(), String.join("\n", trace)), e);
        }
    }

    private void start() throws IOException {
        random.setSeed(plan.nextLong());
        site.setSpeed(100);
        site.spaceBytes = 4 << 20;
        site.startHub();
        machines.add(new Machine("vm1", site, random, 2));
        machines.add(new Machine("vm2", site, random, 1));
        for (Machine machine : machines) {
            machine.source.start();
            machine.work();
            operator.protect(machine);
        }
    }

    /// Makes a random move.
    void move(Machine machine) throws IOException {
        move(moves.get(plan.nextInt(moves.size())), machine);
    }

    private void move(Moves.Move move, Machine machine) throws IOException {
        // The timing of one move does not change the choices of the next.
        random.setSeed(plan.nextLong());
        if (move.needsSource()) {
            failovers.failBackIfOnHub(machine);
        }
        trace("== " + move.name() + ", " + machine.name);
        Moves.Consent outer = machine.consent;
        machine.consent = move.consent();
        move.action().run(machine);
        machine.consent = outer;
        machine.mayNeedConsent |= move.consent() == Moves.Consent.PERMITTED && machine.isOnHub();
        for (Machine each : machines) {
            each.work();
        }
        site.pass(Duration.ofMillis(random.nextInt(3000)));
        check(false);
    }

    void check(boolean readsAll) throws IOException {
        for (Machine machine : machines.reversed()) {
            operator.checkConsent(machine);
            machine.points.check(readsAll);
            if (machine.isOnHub()) {
                Contents.read(site, machine, "")
                        .requireEqual(machine.contents(), Invariant.DATA, "the recovered " + machine.name);
            }
        }
    }

    void trace(String line) {
        if (trace.isEmpty() || !trace.getLast().endsWith(line)) {
            trace.add("%6.1f s  %s".formatted(site.elapsed().toMillis() / 1e3, line));
        }
    }

    private void traceStatus() throws IOException {
        for (Machine machine : machines) {
            trace(site.isHubRunning() ? site.status(machine.name).toString() : "the hub is not running");
            trace(machine.source.isRunning() ? machine.source.status().toString() : "the agent is not running");
        }
    }
}
