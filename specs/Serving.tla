------------------------------ MODULE Serving ------------------------------
(***************************************************************************)
(* "Served" means running: a group whose watches may stall for good, and   *)
(* whose work may hang, every time, on one member.                         *)
(*                                                                         *)
(* Rebalanser.tla covers exclusion, failures of members and lost           *)
(* responses, so here a lock passes in one step. Time is left out: a       *)
(* deadline may expire as soon as the work hangs or the watch is behind.   *)
(*                                                                         *)
(* Each Boolean constant is one rule of crates/rebalanser/rebalanser/src/protocol.    *)
(***************************************************************************)
EXTENDS Naturals

CONSTANTS
    Members,
    Resources,
    Changes,        \* how often the plan may move a resource for balance
    Acknowledges,   \* a resource counts as served only after its owner has started the work
    Polls,          \* a member whose watch is behind reads the registry instead
    Restarts,       \* work that misses its progress deadline is stopped
    Moves           \* a resource moves after Failures hangs on one member

VARIABLES
    plan,       \* the planned owner of each resource
    lock,       \* the holder of each resource, and whether the status shows it as served
    view,       \* by member: its copy of the plan and of the holders
    watch,      \* by member: "works", "stalled", or "replaced" by polling
    work,       \* by resource, on its holder: "waiting" for the start, "on", "hanging" or "stopped"
    hangs,      \* by member and resource: the number of missed deadlines
    broken,     \* the pairs of member and resource whose work always hangs
    changes     \* how often the plan has moved a resource for balance

vars == <<plan, lock, view, watch, work, hangs, broken, changes>>

Failures == 2
Registry == [plan |-> plan, holder |-> [r \in Resources |-> lock[r].by]]
Given(n) == [by |-> n, served |-> ~Acknowledges]
Fails(n, r) == Moves /\ hangs[n][r] >= Failures

Init ==
    /\ plan \in [Resources -> Members] /\ lock = [r \in Resources |-> Given(plan[r])]
    /\ view = [n \in Members |-> Registry] /\ watch = [n \in Members |-> "works"]
    /\ work = [r \in Resources |-> "waiting"] /\ hangs = [n \in Members |-> [r \in Resources |-> 0]]
    /\ \E n \in Members: broken \in SUBSET ({n} \X Resources)
    /\ changes = 0

Stall(n) ==
    /\ watch[n] = "works" /\ watch' = [watch EXCEPT ![n] = "stalled"]
    /\ UNCHANGED <<plan, lock, view, work, hangs, broken, changes>>

Detect(n) ==
    /\ Polls /\ watch[n] = "stalled" /\ view[n] # Registry /\ watch' = [watch EXCEPT ![n] = "replaced"]
    /\ UNCHANGED <<plan, lock, view, work, hangs, broken, changes>>

Learn(n) ==
    /\ watch[n] # "stalled" /\ view' = [view EXCEPT ![n] = Registry]
    /\ UNCHANGED <<plan, lock, watch, work, hangs, broken, changes>>

Balance(n, r) ==
    /\ changes < Changes /\ changes' = changes + 1 /\ ~Fails(n, r) /\ plan' = [plan EXCEPT ![r] = n]
    /\ UNCHANGED <<lock, view, watch, work, hangs, broken>>

Divert(n, r) ==
    /\ Fails(plan[r], r) /\ ~Fails(n, r) /\ plan' = [plan EXCEPT ![r] = n]
    /\ UNCHANGED <<lock, view, watch, work, hangs, broken, changes>>

Holds(n, r) == lock[r].by = n /\ view[n].holder[r] = n

Start(n, r) ==
    /\ Holds(n, r) /\ view[n].plan[r] = n /\ work[r] \in {"waiting", "stopped"}
    /\ work' = [work EXCEPT ![r] = IF <<n, r>> \in broken THEN "hanging" ELSE "on"]
    /\ UNCHANGED <<plan, lock, view, watch, hangs, broken, changes>>

Acknowledge(n, r) ==
    /\ Holds(n, r) /\ work[r] \in {"on", "hanging"} /\ lock' = [lock EXCEPT ![r].served = TRUE]
    /\ UNCHANGED <<plan, view, watch, work, hangs, broken, changes>>

Expire(n, r) ==
    /\ Restarts /\ Holds(n, r) /\ work[r] = "hanging" /\ work' = [work EXCEPT ![r] = "stopped"]
    /\ hangs' = [hangs EXCEPT ![n][r] = IF @ < Failures THEN @ + 1 ELSE @]
    /\ lock' = [lock EXCEPT ![r].served = FALSE]
    /\ UNCHANGED <<plan, view, watch, broken, changes>>

HandOver(n, r) ==
    /\ Holds(n, r) /\ view[n].plan[r] # n
    /\ lock' = [lock EXCEPT ![r] = Given(view[n].plan[r])] /\ work' = [work EXCEPT ![r] = "waiting"]
    /\ view' = [view EXCEPT ![n].holder[r] = view[n].plan[r]]
    /\ UNCHANGED <<plan, watch, hangs, broken, changes>>

Next ==
    \E n \in Members:
        \/ Stall(n) \/ Detect(n) \/ Learn(n)
        \/ \E r \in Resources:
              Balance(n, r) \/ Divert(n, r) \/ Start(n, r) \/ Acknowledge(n, r) \/ Expire(n, r) \/ HandOver(n, r)

Spec ==
    /\ Init /\ [][Next]_vars
    /\ \A n \in Members: WF_vars(Detect(n)) /\ WF_vars(Learn(n))
    /\ \A n \in Members, r \in Resources:
          /\ WF_vars(Divert(n, r)) /\ WF_vars(Start(n, r)) /\ WF_vars(Acknowledge(n, r))
          /\ WF_vars(Expire(n, r)) /\ WF_vars(HandOver(n, r))

(* The status shows a resource as served only if its work was started and has not missed a deadline. *)
HonestStatus == \A r \in Resources: lock[r].served => work[r] \in {"on", "hanging"}

(* Eventually the work on every resource makes progress, and the status shows that.                   *)
Progresses == <>[](\A r \in Resources: work[r] = "on" /\ lock[r].served)
=============================================================================
