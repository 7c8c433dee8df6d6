------------------------------ MODULE Evidence ------------------------------
(***************************************************************************)
(* One target, one sink, and nodes that lose their uplinks and restart.    *)
(*                                                                         *)
(* Connected nodes share the status and the sink's delivery record at once *)
(* (DeltaStore.tla covers replication). A disconnected node keeps its own  *)
(* status, and the higher transition number wins when it returns. Votes    *)
(* and the counters for fall and rise are left out: they only delay.       *)
(*                                                                         *)
(* Each Boolean constant is one rule of docs/internals/evidence.md.        *)
(***************************************************************************)
EXTENDS Naturals

CONSTANTS
    Nodes,
    Faults,     \* how many faults may begin
    Witness,    \* a timeout counts only if the uplink is proven to work
    Gaps,       \* a target without results is an incident
    Evidence,   \* only a result ends an incident
    SamePlace,  \* only a pass from where the target failed ends an outage
    Settle      \* a node that reconnects checks again before it notifies

VARIABLES
    target,     \* "passes", "fails", or "unknowable" if no node can probe it
    exempt,     \* the nodes for which a failing target passes
    online,     \* the nodes with an uplink
    awaited,    \* the other nodes, while they may be restarting
    status,     \* by node: whether the target is down, the transition number, and its writer
    known,      \* by node: "result", "gap", or "nothing" after a restart
    settled,    \* the nodes that have checked since they, or the other side, returned
    open,       \* the sink has an open alert
    faults,     \* how many faults have begun
    cause,      \* history: the target has failed or been unknowable
    passed      \* history: a check has passed since the sink's alert was opened

vars == <<target, exempt, online, awaited, status, known, settled, open, faults, cause, passed>>

Init ==
    /\ target = "passes" /\ exempt = {} /\ online = Nodes /\ awaited = {} /\ settled = Nodes
    /\ status = [n \in Nodes |-> [down |-> FALSE, number |-> 0, by |-> {}]]
    /\ known = [n \in Nodes |-> "result"]
    /\ open = FALSE /\ faults = 0 /\ cause = FALSE /\ passed = FALSE

Side(n) == IF n \in online THEN online ELSE {n}
Share(values, nodes, value) == [m \in Nodes |-> IF m \in nodes THEN value ELSE values[m]]
Fault == faults < Faults /\ faults' = faults + 1

Break ==
    /\ Fault /\ target' \in {"fails", "unknowable"} \ {target} /\ cause' = TRUE
    /\ exempt' \in {{}} \cup IF target' = "fails" THEN {{CHOOSE n \in Nodes : TRUE}} ELSE {}
    /\ UNCHANGED <<online, awaited, status, known, settled, open, passed>>

Repair ==
    /\ target # "passes" /\ target' = "passes" /\ exempt' = {}
    /\ UNCHANGED <<online, awaited, status, known, settled, open, faults, cause, passed>>

Disconnect(n) ==
    /\ Fault /\ n \in online
    /\ online' = online \ {n} /\ awaited' = awaited \cup {n} /\ settled' = settled \ {n}
    /\ UNCHANGED <<target, exempt, status, known, open, cause, passed>>

GiveUp(n) ==
    /\ n \in awaited /\ awaited' = awaited \ {n}
    /\ UNCHANGED <<target, exempt, online, status, known, settled, open, faults, cause, passed>>

\* A status that a node learns from the other side may be old, so the node checks again first.
Reconnect(n) ==
    /\ n \notin online /\ online' = online \cup {n} /\ awaited' = awaited \ {n}
    /\ \E best \in online' :
        /\ \A m \in online' : status[m].number <= status[best].number
        /\ status' = Share(status, online', status[best])
    /\ settled' = {m \in settled : status'[m] = status[m]}
    /\ UNCHANGED <<target, exempt, known, open, faults, cause, passed>>

\* The status and the delivery record are on disk. What the node knew of gaps is not.
Restart(n) ==
    /\ Fault /\ known' = [known EXCEPT ![n] = "nothing"]
    /\ UNCHANGED <<target, exempt, online, awaited, status, settled, open, cause, passed>>

Check(n) ==
    LET fails == (target = "fails" /\ n \notin exempt) \/ n \notin online
        isElsewhere == /\ status[n].down /\ n \notin status[n].by
                       /\ status[n].by \cap (online \cup awaited) # {}
        isInconclusive == \/ target = "unknowable"
                          \/ Witness /\ n \notin online
                          \/ SamePlace /\ ~fails /\ isElsewhere
        next == [down |-> fails, number |-> status[n].number + 1, by |-> IF fails THEN {n} ELSE {}]
    IN  /\ known' = Share(known, Side(n), IF isInconclusive THEN "gap" ELSE "result")
        /\ status' = IF isInconclusive \/ fails = status[n].down THEN status
                     ELSE Share(status, Side(n), next)
        /\ settled' = IF n \in online THEN online ELSE settled
        /\ passed' = (passed \/ (~isInconclusive /\ ~fails))
        /\ UNCHANGED <<target, exempt, online, awaited, open, faults, cause>>

HasIncident(n) == status[n].down \/ (Gaps /\ known[n] = "gap")
MaySend(n) == n \in online /\ (Settle => n \in settled)

Notify(n) ==
    /\ MaySend(n) /\ HasIncident(n) /\ ~open
    /\ open' = TRUE /\ passed' = FALSE
    /\ UNCHANGED <<target, exempt, online, awaited, status, known, settled, faults, cause>>

Resolve(n) ==
    /\ MaySend(n) /\ ~HasIncident(n) /\ open
    /\ Evidence => known[n] = "result"
    /\ open' = FALSE
    /\ UNCHANGED <<target, exempt, online, awaited, status, known, settled, faults, cause, passed>>

Work(n) == GiveUp(n) \/ Check(n) \/ Notify(n) \/ Resolve(n)
Next == Break \/ Repair \/ \E n \in Nodes : Disconnect(n) \/ Reconnect(n) \/ Restart(n) \/ Work(n)

\* Nothing forces a repair or a reconnection.
Spec == Init /\ [][Next]_vars
    /\ \A n \in Nodes : WF_vars(Check(n)) /\ WF_vars(Notify(n)) /\ WF_vars(Resolve(n))
                       /\ WF_vars(GiveUp(n))

-----------------------------------------------------------------------------
\* A lost uplink alone causes neither downtime nor an alert.
NoFalseDowntime == (\E n \in Nodes : status[n].down) => cause
NoFalsePage == open => cause

EndsOnEvidence == [][open /\ ~open' => passed]_vars

\* An outage lasts while the target still fails for the node that declared it, if that is connected
\* or may be restarting.
StillFails(n) ==
    status[n].down /\ target = "fails" /\ (status[n].by \cap (online \cup awaited)) \ exempt # {}
EndsWhereItFailed == [][\A n \in online : StillFails(n) /\ online' = online => status'[n].down]_vars

NoSilence == <>[](target # "passes" /\ online \ exempt # {}) => <>[]open
Recovers == <>[](target = "passes" /\ online # {}) => <>[]~open
=============================================================================
