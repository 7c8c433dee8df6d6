------------------------------ MODULE Transfer ------------------------------
(* The parts of a store exchange, between one sender and one receiver.        *)
(*                                                                            *)
(* Each direction is a FIFO stream. A broken connection loses a suffix of the *)
(* messages in flight. A part carries one entry, and the last part carries    *)
(* the marker. DeltaStore treats all of this as one step.                     *)
(*                                                                            *)
(* A timeout expires when both streams are empty. It may also expire too      *)
(* early, which models a slow link.                                           *)
EXTENDS Naturals, Sequences

CONSTANTS
    Entries,   \* the number of entries that the receiver lacks
    Window,    \* the maximum number of unconfirmed parts
    Every,     \* the receiver confirms this many parts at a time
    Losses,    \* the maximum number of broken connections
    Early,     \* the maximum number of timeouts that expire too early
    (* The rules. TRUE is the implementation.                                 *)
    InOrder,   \* the marker requires every earlier part of its exchange
    Probes     \* a resend requires an echoed probe, not just a repeated confirmation

VARIABLES
    s,         \* the sender
    r,         \* the receiver
    down, up,  \* the streams to the receiver and to the sender
    losses, early, resent

vars == <<s, r, down, up, losses, early, resent>>

All == [i \in 1..Entries |-> i]
Min(a, b) == IF a < b THEN a ELSE b
Max(a, b) == IF a > b THEN a ELSE b

(* `stamps` holds, for each part sent, the number of probes before it.        *)
Transfer(id, plan) == [id |-> id, plan |-> plan, confirmed |-> 0, stamps |-> <<>>, probes |-> 0]

Init ==
    /\ s = Transfer(0, <<>>)
    /\ r = [requests |-> 0, id |-> 0, next |-> 0, stalled |-> FALSE, has |-> {}, done |-> FALSE]
    /\ down = <<>> /\ up = <<>>
    /\ losses = 0 /\ early = 0 /\ resent = 0

(* The parts of transfer `t` after `from`, up to `to`.                        *)
Parts(t, from, to) ==
    [i \in 1..(to - from) |->
        [kind |-> "part", id |-> t.id, n |-> from + i,
         entry |-> t.plan[from + i], last |-> from + i = Len(t.plan)]]

Message(kind, id, n) == [kind |-> kind, id |-> id, n |-> n]

Timeout ==
    /\ ~r.done
    /\ IF down = <<>> /\ up = <<>> THEN UNCHANGED early ELSE early < Early /\ early' = early + 1

-----------------------------------------------------------------------------
(* Every request has a new id, and names the entries that are missing now.    *)
Request ==
    /\ r.id = 0 /\ Timeout
    /\ r' = [r EXCEPT !.requests = @ + 1]
    /\ up' = Append(up, Message("vector", r.requests + 1, SelectSeq(All, LAMBDA e: e \notin r.has)))
    /\ UNCHANGED <<s, down, losses, resent>>

Stall ==
    /\ r.id # 0 /\ Timeout
    /\ r' = [r EXCEPT !.stalled = TRUE]
    /\ up' = Append(up, Message("more", r.id, r.next))
    /\ UNCHANGED <<s, down, losses, resent>>

(* The entry is always merged. Only an unbroken run of parts advances.        *)
Part(m) ==
    LET kept == [r EXCEPT !.has = @ \cup {m.entry}]
        begins == m.n = 1 /\ m.id > r.id
        follows == m.id = r.id /\ (m.n = r.next + 1 \/ (~InOrder /\ m.n > r.next))
    IN  IF begins \/ follows
        THEN /\ r' = [kept EXCEPT !.id = m.id, !.next = m.n, !.stalled = FALSE, !.done = @ \/ m.last]
             /\ up' = IF m.last \/ m.n % Every = 0 THEN Append(up, Message("more", m.id, m.n)) ELSE up
        ELSE r' = kept /\ UNCHANGED up

Receive ==
    /\ down # <<>> /\ down' = Tail(down)
    /\ LET m == Head(down) IN
        CASE m.kind = "part" -> Part(m)
          [] m.kind = "probe" ->
                /\ up' = IF m.id = r.id /\ r.stalled THEN Append(up, Message("echo", m.id, m.n)) ELSE up
                /\ UNCHANGED r
          [] m.kind = "unknown" ->
                /\ r' = IF m.id = r.id THEN [r EXCEPT !.id = 0] ELSE r
                /\ UNCHANGED up
    /\ UNCHANGED <<s, losses, early, resent>>

-----------------------------------------------------------------------------
FillWindow(t) ==
    LET from == Len(t.stamps)
        to == Max(from, Min(Len(t.plan), t.confirmed + Window))
    IN  /\ s' = [t EXCEPT !.stamps = @ \o [i \in 1..(to - from) |-> t.probes]]
        /\ down' = down \o Parts(t, from, to)
        /\ UNCHANGED resent

Resend ==
    /\ s' = [s EXCEPT !.stamps = [i \in DOMAIN @ |-> s.probes]]
    /\ down' = down \o Parts(s, s.confirmed, Len(s.stamps))
    /\ resent' = resent + Len(s.stamps) - s.confirmed

Reply(t, m) == s' = t /\ down' = Append(down, m) /\ UNCHANGED resent

(* An exchange without missing entries still delivers a marker.               *)
Plan(missing) == IF missing = <<>> THEN <<1>> ELSE missing

Serve ==
    /\ up # <<>> /\ up' = Tail(up)
    /\ LET m == Head(up) IN
        IF m.kind = "vector" THEN FillWindow(Transfer(m.id, Plan(m.n)))
        ELSE IF m.id # s.id THEN Reply(s, Message("unknown", m.id, 0))
        ELSE IF m.kind = "echo" THEN
            IF s.confirmed < Len(s.stamps) /\ s.stamps[s.confirmed + 1] < m.n
            THEN Resend ELSE UNCHANGED <<s, down, resent>>
        ELSE IF m.n > s.confirmed THEN FillWindow([s EXCEPT !.confirmed = m.n])
        ELSE IF Probes THEN Reply([s EXCEPT !.probes = @ + 1], Message("probe", s.id, s.probes + 1))
        ELSE Resend
    /\ UNCHANGED <<r, losses, early>>

-----------------------------------------------------------------------------
Shorter(stream) == {SubSeq(stream, 1, n): n \in 0..(Len(stream) - 1)}

Break ==
    /\ losses < Losses /\ losses' = losses + 1
    /\ \/ down' \in Shorter(down) /\ UNCHANGED up
       \/ up' \in Shorter(up) /\ UNCHANGED down
    /\ UNCHANGED <<s, r, early, resent>>

Step == Request \/ Stall \/ Receive \/ Serve

Spec == Init /\ [][Step \/ Break \/ (r.done /\ UNCHANGED vars)]_vars /\ WF_vars(Step)

(* The marker is accepted only with every entry.                              *)
Complete == r.done => r.has = 1..Entries

(* A slow link causes no resend, and a loss causes at most one window.        *)
BoundedResends == resent <= Window * losses

Finishes == <>r.done
=============================================================================
