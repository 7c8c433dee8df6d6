----------------------------- MODULE Rebalanser -----------------------------
(* A group shares resources: evenly, and no resource is ever used by two at   *)
(* once. The members meet only in a registry, by writes that pass if what     *)
(* they compare is still so. The rules are those of                           *)
(* crates/rebalanser/rebalanser/src/protocol.rs:                                         *)
(*                                                                            *)
(* - Every write of a member compares and renews the member's own beat. So a  *)
(*   write of unknown outcome is void once a later one has passed, and who    *)
(*   was evicted learns it at its next write.                                 *)
(* - A life begins with its beat, and joins once its application is ready.    *)
(*   Here both are one step.                                                  *)
(* - Who hears no answer stops its work before others may take it for dead.   *)
(* - A lock outlives its resource, and is given up only after the work on it  *)
(*   has ended.                                                               *)
(* - The free lock of a removed resource is deleted, and the same write       *)
(*   raises the group's token floor. A new lock starts above that floor.      *)
(*                                                                            *)
(* A comparison is modelled by what it proves: a write is possible only while *)
(* it would pass. What a member knows may be old (view, seen); members and    *)
(* coordinators act on it all the same. Answers may be lost: what a member    *)
(* believes of a lock (st) follows in a step of its own.                      *)
(*                                                                            *)
(* Abstracted: time. "Stands still for a whole time to live" may come true as *)
(* soon as the member's work has ended, which is what the margin is for; with *)
(* Beyond it may come true at any time. Also weights, preparation, grace, how *)
(* many beats are looked at by whom, and why work ends by itself.             *)
EXTENDS Naturals, FiniteSets, TLC

CONSTANTS
    Members,
    Resources,
    None,
    Strategy,   \* "handover", "resource_barrier", "global_barrier"
    Faults,     \* members that lose the registry, stand still or crash, at most
    Changes,    \* members that leave, and resources that are removed or added, at most
    Tokens,     \* the largest token; 0: they are not counted
    Beyond,     \* TRUE: pauses and stops last for as long as they like
    Broken      \* the rules that are left out

VARIABLES
    \* The registry:
    here,       \* the members that have a beat
    still,      \* those of them whose beat somebody saw standing still for a whole time to live
    lead,       \* the coordinator
    exists,     \* the resources
    target,     \* the plan: who shall have each
    round,      \* the plan's number, with the strategies that stop everybody
    told,       \* the last round for which each member said that it has stopped
    lock,       \* who has each resource, and the token
    floor,      \* now: the token floor; added: its value when each resource was added; top: each largest token (history)
    late,       \* members whose join was given up and may still pass; counts only if lives don't begin with a beat
    \* The members:
    phase,      \* "out", "in", "leaves", "over" (it knows that others took it for dead)
    lease,      \* those whose last acknowledged write is young enough to work
    view,       \* what each last saw of the plan
    stage,      \* "clear", "take", "work", with the strategies that stop everybody
    st,         \* what each does with each resource
    seen,       \* the members as each coordinator last saw them; nobody: it doesn't coordinate
    read,       \* locks that somebody once saw free; counts only if takes are not compared
    budget      \* what may still happen

registry == <<here, still, lead, exists, target, round, told, lock, floor, late>>
vars == <<registry, phase, lease, view, stage, st, seen, read, budget>>

Symmetry == Permutations(Members) \cup Permutations(Resources)
Rule(name) == name \notin Broken
Barrier == Strategy # "handover"
Off == [s |-> "off", t |-> 0]
Blank == [mine |-> {}, round |-> 0]

Init ==
    /\ here = {} /\ still = {} /\ lead = None /\ exists = Resources
    /\ target = [r \in Resources |-> None] /\ round = 0 /\ told = [n \in Members |-> 0]
    /\ lock = [r \in Resources |-> [by |-> None, t |-> 0]] /\ late = {}
    /\ floor = [now |-> 0, added |-> [r \in Resources |-> 0], top |-> [r \in Resources |-> 0]]
    /\ phase = [n \in Members |-> "out"] /\ lease = {} /\ view = [n \in Members |-> Blank]
    /\ stage = [n \in Members |-> "clear"] /\ st = [n \in Members |-> [r \in Resources |-> Off]]
    /\ seen = [n \in Members |-> {}] /\ read = {}
    /\ budget = [faults |-> Faults, changes |-> Changes]

Spend(what) == budget[what] > 0 /\ budget' = [budget EXCEPT ![what] = @ - 1]
Works(n, r) == st[n][r].s \in {"on", "stopping"}
IsIdle(n) == \A r \in Resources: ~Works(n, r)
Become(n, r, s, t) == st' = [st EXCEPT ![n][r] = [s |-> s, t |-> t]]
Next(t) == IF Tokens = 0 THEN 0 ELSE t + 1
MayCount(t) == Tokens = 0 \/ t < Tokens

(* Records that token `t` was issued. One that does not rise is recorded as   *)
(* an impossible value, which violates TokensRise.                            *)
Issue(r, t) == floor' = [floor EXCEPT !.top[r] = IF t > @ \/ Tokens = 0 THEN t ELSE Tokens + 1]

(* Whether a write of `n` passes the comparison with its own beat.            *)
Passes(n) == n \in lease /\ (n \in here \/ ~Rule("own beat"))

-----------------------------------------------------------------------------
(* Members come and go.                                                       *)

(* A new life. What an earlier one held is nobody's.                          *)
Join(n) ==
    /\ phase[n] = "out" /\ (n \notin here \/ n \in still)
    /\ here' = here \cup {n} /\ still' = still \ {n} /\ lease' = lease \cup {n}
    /\ phase' = [phase EXCEPT ![n] = "in"]
    /\ lock' = [r \in Resources |-> IF lock[r].by = n THEN [lock[r] EXCEPT !.by = None] ELSE lock[r]]
    /\ lead' = IF lead = n THEN None ELSE lead
    /\ view' = [view EXCEPT ![n] = Blank] /\ stage' = [stage EXCEPT ![n] = "clear"]
    /\ told' = [told EXCEPT ![n] = 0] /\ late' = IF Rule("beat first") THEN {} ELSE late \cup {n}
    /\ UNCHANGED <<floor, exists, target, round, st, seen, read, budget>>

(* Sent twice, since nobody answered, and this one was slow. It compares only *)
(* that the member isn't there.                                               *)
JoinLate(n) ==
    /\ n \in late \ here /\ late' = late \ {n} /\ here' = here \cup {n}
    /\ UNCHANGED <<floor, still, lead, exists, target, round, told, lock, phase, lease, view, stage, st, seen, read, budget>>

(* It hears no answers any more, or stands still.                             *)
FallSilent(n) ==
    /\ n \in lease /\ Spend("faults") /\ lease' = lease \ {n}
    /\ UNCHANGED <<registry, phase, view, stage, st, seen, read>>

Renew(n) ==
    /\ phase[n] \in {"in", "leaves"} /\ n \notin lease /\ (n \in here \/ ~Rule("own beat"))
    /\ lease' = lease \cup {n} /\ still' = IF Rule("evict") THEN still \ {n} ELSE still
    /\ UNCHANGED <<floor, late, here, lead, exists, target, round, told, lock, phase, view, stage, st, seen, read, budget>>

Crash(n) ==
    /\ phase[n] # "out" /\ Spend("faults")
    /\ phase' = [phase EXCEPT ![n] = "out"] /\ lease' = lease \ {n}
    /\ st' = [st EXCEPT ![n] = [r \in Resources |-> Off]] /\ seen' = [seen EXCEPT ![n] = {}]
    /\ UNCHANGED <<registry, view, stage, read>>

(* The margin: a member's own deadline, and its stop, come before others take *)
(* it for dead.                                                               *)
StandStill(n) ==
    /\ n \in (here \ lease) \ still
    /\ Beyond \/ \A r \in Resources: st[n][r].s # "on" /\ (Rule("margin") => st[n][r].s # "stopping")
    /\ still' = still \cup {n}
    /\ UNCHANGED <<floor, late, here, lead, exists, target, round, told, lock, phase, lease, view, stage, st, seen, read, budget>>

Evict(m, n) ==
    /\ m # n /\ Passes(m) /\ n \in still
    /\ here' = here \ {n} /\ still' = still \ {n}
    /\ UNCHANGED <<floor, late, lead, exists, target, round, told, lock, phase, lease, view, stage, st, seen, read, budget>>

(* Refused because of its own beat.                                           *)
Lose(n) ==
    /\ phase[n] \in {"in", "leaves"} /\ n \notin here /\ Rule("own beat")
    /\ phase' = [phase EXCEPT ![n] = "over"] /\ lease' = lease \ {n} /\ seen' = [seen EXCEPT ![n] = {}]
    /\ UNCHANGED <<registry, view, stage, st, read, budget>>

Rest(n) ==
    /\ phase[n] = "over" /\ IsIdle(n)
    /\ phase' = [phase EXCEPT ![n] = "out"] /\ st' = [st EXCEPT ![n] = [r \in Resources |-> Off]]
    /\ UNCHANGED <<registry, lease, view, stage, seen, read, budget>>

Leave(n) ==
    /\ phase[n] = "in" /\ Spend("changes") /\ phase' = [phase EXCEPT ![n] = "leaves"]
    /\ UNCHANGED <<registry, lease, view, stage, st, seen, read>>

Farewell(n) ==
    /\ phase[n] = "leaves" /\ Passes(n)
    /\ Rule("farewell") => \A r \in Resources: st[n][r] = Off /\ lock[r].by # n
    /\ here' = here \ {n} /\ still' = still \ {n} /\ lease' = lease \ {n}
    /\ phase' = [phase EXCEPT ![n] = "over"] /\ seen' = [seen EXCEPT ![n] = {}]
    /\ UNCHANGED <<floor, late, lead, exists, target, round, told, lock, view, stage, st, read, budget>>

-----------------------------------------------------------------------------
(* The coordinator plans. Of two who believe to be it, one is.                *)

Roster == {n \in here: phase[n] # "leaves"}
Load(plan, n) == Cardinality({r \in exists: plan[r] = n})
IsGood(plan, among) ==
    /\ \A r \in Resources: IF r \in exists THEN plan[r] \in among ELSE plan[r] = None
    /\ \A a, b \in among: Load(plan, a) <= Load(plan, b) + 1
Moves(plan) == Cardinality({r \in exists: target[r] # plan[r]})

(* Also instead of one that is silent and not evicted yet: it may wake, and   *)
(* plan, too.                                                                 *)
Elect(n) ==
    /\ phase[n] = "in" /\ Passes(n) /\ lead # n /\ (lead \notin here \/ lead \in still) /\ Roster # {}
    /\ lead' = n /\ seen' = [seen EXCEPT ![n] = Roster]
    /\ UNCHANGED <<floor, late, here, still, exists, target, round, told, lock, phase, lease, view, stage, st, read, budget>>

LookAround(n) ==
    /\ seen[n] \notin {{}, Roster} /\ Roster # {} /\ seen' = [seen EXCEPT ![n] = Roster]
    /\ UNCHANGED <<registry, phase, lease, view, stage, st, read, budget>>

Plan(n) ==
    /\ seen[n] # {} /\ Passes(n) /\ (lead = n \/ ~Rule("epoch")) /\ ~IsGood(target, seen[n])
    /\ \E plan \in [Resources -> seen[n] \cup {None}]:
          /\ IsGood(plan, seen[n])
          /\ \A other \in [Resources -> seen[n] \cup {None}]: IsGood(other, seen[n]) => Moves(plan) <= Moves(other)
          /\ target' = plan
    /\ round' = IF Barrier THEN round + 1 ELSE round
    /\ UNCHANGED <<floor, late, here, still, lead, exists, told, lock, phase, lease, view, stage, st, seen, read, budget>>

(* Somebody removes a resource, or adds one. Its lock stays: who works on it  *)
(* may not have stopped when the resource comes back.                         *)
Change(r) ==
    /\ Spend("changes") /\ exists' = IF r \in exists THEN exists \ {r} ELSE exists \cup {r}
    /\ lock' = IF Rule("lock stays") \/ r \notin exists THEN lock ELSE [lock EXCEPT ![r].by = None]
    /\ floor' = IF r \in exists THEN floor ELSE [floor EXCEPT !.added[r] = floor.now]
    /\ UNCHANGED <<late, here, still, lead, target, round, told, phase, lease, view, stage, st, seen, read>>

IsFree(r) == lock[r].by = None \/ lock[r].by \notin here

(* Deletes the free lock of a removed resource. Token 0 means "no lock". The  *)
(* write compares no epoch, so a replaced coordinator may make it too.        *)
Collect(n, r) ==
    /\ seen[n] # {} /\ Passes(n) /\ r \notin exists /\ IsFree(r) /\ lock[r].t > 0
    /\ lock' = [lock EXCEPT ![r] = [by |-> None, t |-> 0]]
    /\ floor' = IF Rule("floor rises") /\ lock[r].t > floor.now THEN [floor EXCEPT !.now = lock[r].t] ELSE floor
    /\ UNCHANGED <<late, here, still, lead, exists, target, round, told, phase, lease, view, stage, st, seen, read, budget>>

-----------------------------------------------------------------------------
(* What a member does with its resources.                                     *)

Learn(n) ==
    LET now == [mine |-> {r \in exists: target[r] = n}, round |-> round]
    IN  /\ phase[n] \in {"in", "leaves"} /\ view[n] # now /\ view' = [view EXCEPT ![n] = now]
        /\ stage' = IF now.round # view[n].round THEN [stage EXCEPT ![n] = "clear"] ELSE stage
        /\ UNCHANGED <<registry, phase, lease, st, seen, read, budget>>

(* Whether work on a resource is to end, and its lock to be given up.         *)
IsOver(n, r) == phase[n] # "in" \/ r \notin view[n].mine \/ (Barrier /\ stage[n] = "clear")

(* Only for the rule that a lock is taken as it was read.                     *)
Read(n, r) ==
    /\ ~Rule("take as read") /\ IsFree(r) /\ <<n, r>> \notin read /\ read' = read \cup {<<n, r>>}
    /\ UNCHANGED <<registry, phase, lease, view, stage, st, seen, budget>>

(* A write that creates a lock compares the resource's record. The member     *)
(* therefore knows at least the floor from when the resource was added.       *)
(* Without that comparison it may know only the first floor, 0.               *)
Take(n, r) ==
    LET creates == Tokens > 0 /\ lock[r].t = 0
        last == IF creates /\ Rule("resource as read") THEN floor.added[r] ELSE lock[r].t
    IN  /\ Passes(n) /\ ~IsOver(n, r) /\ st[n][r] = Off /\ lock[r].by # n /\ MayCount(last)
        /\ IsFree(r) \/ ~Rule("holder gone") \/ (~Rule("take as read") /\ <<n, r>> \in read)
        /\ creates /\ Rule("resource as read") => r \in exists
        /\ lock' = [lock EXCEPT ![r] = [by |-> n, t |-> Next(last)]] /\ Issue(r, Next(last))
        /\ UNCHANGED <<late, here, still, lead, exists, target, round, told, phase, lease, view, stage, st, seen, read, budget>>

(* It learns that a lock is its own: taken, or given to it.                   *)
See(n, r) ==
    /\ phase[n] \in {"in", "leaves"} /\ lock[r].by = n /\ st[n][r] = Off /\ Become(n, r, "held", lock[r].t)
    /\ UNCHANGED <<registry, phase, lease, view, stage, seen, read, budget>>

(* Not while it may have given the resource away.                             *)
Start(n, r) ==
    /\ n \in lease /\ ~IsOver(n, r) /\ (Barrier => stage[n] = "work")
    /\ st[n][r].s = "held" \/ (st[n][r].s = "giving" /\ ~Rule("no start in doubt"))
    /\ Become(n, r, "on", st[n][r].t)
    /\ UNCHANGED <<registry, phase, lease, view, stage, seen, read, budget>>

Stop(n, r) ==
    /\ st[n][r].s = "on" /\ (n \notin lease \/ IsOver(n, r)) /\ Become(n, r, "stopping", st[n][r].t)
    /\ UNCHANGED <<registry, phase, lease, view, stage, seen, read, budget>>

Stopped(n, r) ==
    /\ st[n][r].s = "stopping" /\ Become(n, r, "held", st[n][r].t)
    /\ UNCHANGED <<registry, phase, lease, view, stage, seen, read, budget>>

(* Work that has ended by itself starts again under a new token. What it has  *)
(* left behind counts as work throughout, so only a stop releases it.         *)
Retry(n, r) ==
    /\ Tokens > 0 /\ Passes(n) /\ st[n][r].s = "on" /\ ~IsOver(n, r) /\ lock[r].by = n /\ MayCount(lock[r].t)
    /\ lock' = [lock EXCEPT ![r].t = Next(@)] /\ Issue(r, Next(lock[r].t)) /\ Become(n, r, "on", Next(lock[r].t))
    /\ UNCHANGED <<late, here, still, lead, exists, target, round, told, phase, lease, view, stage, seen, read, budget>>

Give(n, r) ==
    /\ n \in lease /\ phase[n] # "over" /\ IsOver(n, r) /\ st[n][r].s = "held" /\ Become(n, r, "giving", st[n][r].t)
    /\ UNCHANGED <<registry, phase, lease, view, stage, seen, read, budget>>

(* The write passes: straight to the next owner, who starts under a new token *)
(* without a write of its own.                                                *)
Given(n, r) ==
    LET to == IF ~Barrier /\ target[r] \in here \ {n} /\ MayCount(lock[r].t) THEN target[r] ELSE None
    IN  /\ st[n][r].s = "giving" \/ (st[n][r].s = "stopping" /\ IsOver(n, r) /\ ~Rule("give after stop"))
        /\ n \in here /\ lock[r] = [by |-> n, t |-> st[n][r].t]
        /\ lock' = [lock EXCEPT ![r] = [by |-> to, t |-> IF to = None THEN @.t ELSE Next(@.t)]]
        /\ IF to = None THEN UNCHANGED floor ELSE Issue(r, Next(lock[r].t))
        /\ UNCHANGED <<late, here, still, lead, exists, target, round, told, phase, lease, view, stage, st, seen, read, budget>>

(* It learns what became of that. If nothing did, nothing will: a later write *)
(* has passed.                                                                *)
Answered(n, r) ==
    /\ st[n][r].s = "giving" /\ n \in lease
    /\ IF lock[r] = [by |-> n, t |-> st[n][r].t] THEN Become(n, r, "held", st[n][r].t) ELSE Become(n, r, "off", 0)
    /\ UNCHANGED <<registry, phase, lease, view, stage, seen, read, budget>>

-----------------------------------------------------------------------------
(* The strategies that stop everybody at each plan.                           *)

IsCleared(n) == \A r \in Resources: st[n][r] = Off /\ lock[r].by # n

Tell(n) ==
    /\ Strategy = "global_barrier" /\ phase[n] = "in" /\ stage[n] = "clear" /\ IsCleared(n) /\ Passes(n)
    /\ told[n] # view[n].round /\ told' = [told EXCEPT ![n] = view[n].round]
    /\ UNCHANGED <<floor, late, here, still, lead, exists, target, round, lock, phase, lease, view, stage, st, seen, read, budget>>

HasTold(m, number) == IF Rule("told a round") THEN told[m] >= number ELSE told[m] > 0

Advance(n) ==
    /\ Barrier /\ phase[n] = "in" /\ view[n].round > 0
    /\ \/ /\ stage[n] = "clear" /\ IsCleared(n) /\ stage' = [stage EXCEPT ![n] = "take"]
          /\ Strategy = "global_barrier" => \A m \in here: HasTold(m, view[n].round)
       \/ /\ stage[n] = "take" /\ \A r \in view[n].mine: st[n][r].s = "held"
          /\ stage' = [stage EXCEPT ![n] = "work"]
    /\ UNCHANGED <<registry, phase, lease, view, st, seen, read, budget>>

-----------------------------------------------------------------------------
OfMember(n) ==
    \/ Join(n) \/ JoinLate(n) \/ Renew(n) \/ StandStill(n) \/ Lose(n) \/ Rest(n) \/ Farewell(n)
    \/ Elect(n) \/ LookAround(n) \/ Plan(n) \/ Learn(n) \/ Tell(n) \/ Advance(n)
    \/ \E m \in Members: Evict(n, m)
OfResource(n, r) ==
    Take(n, r) \/ See(n, r) \/ Start(n, r) \/ Stop(n, r) \/ Stopped(n, r) \/ Give(n, r) \/ Given(n, r) \/ Answered(n, r)

Do ==
    \/ \E n \in Members: OfMember(n) \/ FallSilent(n) \/ Crash(n) \/ Leave(n)
    \/ \E n \in Members, r \in Resources: OfResource(n, r) \/ Retry(n, r) \/ Read(n, r) \/ Collect(n, r)
    \/ \E r \in Resources: Change(r)

Spec == Init /\ [][Do]_vars

Fair ==
    /\ Spec
    /\ \A n \in Members:
          /\ WF_vars(Join(n)) /\ WF_vars(Renew(n)) /\ WF_vars(StandStill(n)) /\ WF_vars(Lose(n)) /\ WF_vars(Rest(n))
          /\ WF_vars(Farewell(n)) /\ WF_vars(Elect(n)) /\ WF_vars(LookAround(n)) /\ WF_vars(Plan(n))
          /\ WF_vars(Learn(n)) /\ WF_vars(Tell(n)) /\ WF_vars(Advance(n)) /\ \A m \in Members: WF_vars(Evict(n, m))
    /\ \A n \in Members, r \in Resources:
          /\ WF_vars(Take(n, r)) /\ WF_vars(See(n, r)) /\ WF_vars(Start(n, r)) /\ WF_vars(Stop(n, r))
          /\ WF_vars(Stopped(n, r)) /\ WF_vars(Give(n, r)) /\ SF_vars(Given(n, r)) /\ WF_vars(Answered(n, r))

(* No two work on one resource at once, to the end of the stop.               *)
NoOverlap == \A r \in Resources: Cardinality({n \in Members: Works(n, r)}) <= 1

(* Who was taken for dead, or has left, is not there again by itself.         *)
OneLife == \A n \in Members: phase[n] = "over" => n \notin here

(* Whoever lost a lock has a smaller token than who has it now, in any case.  *)
TokenOrder ==
    \A n \in Members, r \in Resources:
        st[n][r] # Off /\ lock[r].by \notin {n, None} => st[n][r].t < lock[r].t

(* Each token is above all earlier ones, also after its lock was deleted.     *)
TokensRise == \A r \in Resources: floor.top[r] <= Tokens

(* With the global barrier nobody takes anything for a round before all have  *)
(* stopped for it.                                                            *)
AllStopped ==
    Strategy = "global_barrier" =>
        \A m, n \in Members:
            stage[m] # "clear" /\ phase[m] = "in" /\ ~IsIdle(n)
                => view[n].round > view[m].round \/ (view[n].round = view[m].round /\ stage[n] = "work")

(* Once nothing fails any more, every resource is used by one, evenly.        *)
Served ==
    /\ \A r \in exists: \E n \in Members: st[n][r].s = "on" /\ \A m \in Members \ {n}: ~Works(m, r)
    /\ \A a, b \in here: Cardinality({r \in exists: Works(a, r)}) <= Cardinality({r \in exists: Works(b, r)}) + 1
Converges == <>[]Served
=============================================================================
