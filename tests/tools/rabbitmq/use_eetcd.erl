%% The calls of eetcd, RabbitMQ's client: use_eetcd URL...
%%
%% It decodes one message from each DATA frame, so it misses events if messages share a frame.
-module(use_eetcd).
-export([main/0]).

-define(WRITERS, 5).
-define(PUTS, 20).
-define(TIMEOUT, 30000).

main() ->
    {ok, _} = application:ensure_all_started(eetcd),
    Endpoints = [Endpoint || "http://" ++ Endpoint <- init:get_plain_arguments()],
    lists:foreach(fun use/1, Endpoints),
    with_connection(hd(Endpoints), fun users/1),
    halt(0).

use(Endpoint) ->
    with_connection(Endpoint, fun(Client) ->
        Steps = [fun keys/1, fun watches/1, fun leases/1, fun locks/1, fun elections/1, fun members/1],
        [Step(Client) || Step <- Steps]
    end),
    {ok, #{leader := Leader}} = eetcd_maintenance:status(Endpoint, tcp, []),
    true = Leader > 0,
    {ok, #{hash := _}} = eetcd_maintenance:hash_kv(Endpoint, tcp, [], 0),
    {ok, _} = eetcd_maintenance:defragment(Endpoint, tcp, []).

with_connection(Endpoint, Use) ->
    {ok, _} = eetcd:open(client, [Endpoint]),
    Use(client),
    ok = eetcd:close(client).

keys(Client) ->
    %% Larger than a frame.
    Value = binary:copy(<<"v">>, 100000),
    {ok, _} = eetcd_kv:put(Client, "key", Value),
    {ok, #{kvs := [#{value := Value}]}} = eetcd_kv:get(Client, "key"),
    Key = eetcd_kv:with_key(eetcd_kv:new(), "key"),
    Comparison = eetcd_compare:version(eetcd_compare:new("key"), "=", 1),
    {ok, #{succeeded := true}} = eetcd_kv:txn(Client, Comparison, eetcd_op:get(Key), []),
    {ok, #{deleted := 1, header := #{revision := Revision}}} = eetcd_kv:delete(Client, "key"),
    {ok, _} = eetcd_kv:compact(Client, Revision),
    {error, {grpc_error, #{'grpc-status' := 3}}} = eetcd_kv:put(Client, "", "v").

%% Two watches on one stream, so that each put causes two messages at once.
watches(Client) ->
    Request = eetcd_watch:with_prefix(eetcd_watch:with_key(eetcd_watch:new(), "watched/")),
    {ok, First, _} = eetcd_watch:watch(Client, Request, ?TIMEOUT),
    {ok, Stream, _} = eetcd_watch:watch(Client, Request, First, ?TIMEOUT),
    concurrently(fun() -> {ok, _} = eetcd_kv:put(Client, "watched/key", "v") end),
    {Rest, Revisions} = events(Stream, 2 * ?WRITERS * ?PUTS),
    Unique = lists:usort(Revisions),
    ?WRITERS * ?PUTS = length(Unique),
    Unique = lists:sort(Revisions -- Unique),
    {ok, [_, _], []} = eetcd_watch:unwatch(Rest, ?TIMEOUT).

events(Stream, 0) ->
    {Stream, []};
events(Stream, Missing) ->
    case eetcd_watch:watch_stream(Stream, next({events_missing, Missing})) of
        {ok, Next, #{events := Events}} ->
            {Rest, Later} = events(Next, Missing - length(Events)),
            {Rest, [Revision || #{kv := #{mod_revision := Revision}} <- Events] ++ Later};
        {more, Next} ->
            events(Next, Missing);
        unknown ->
            events(Stream, Missing)
    end.

leases(Client) ->
    Lease = lease(Client),
    {ok, _} = eetcd_lease:keep_alive(Client, Lease),
    concurrently(fun() -> {ok, #{'TTL' := 600}} = eetcd_lease:keep_alive_once(Client, Lease) end),
    {ok, #{grantedTTL := 600}} = eetcd_lease:time_to_live(Client, Lease, true),
    {ok, #{leases := Leases}} = eetcd_lease:leases(Client),
    true = lists:member(#{'ID' => Lease}, Leases),
    {ok, _} = eetcd_lease:revoke(Client, Lease).

locks(Client) ->
    {ok, #{key := Key}} = eetcd_lock:lock(Client, <<"lock">>, lease(Client)),
    {ok, _} = eetcd_lock:unlock(Client, Key).

elections(Client) ->
    Name = <<"election">>,
    {ok, #{leader := Leader}} = eetcd_election:campaign(Client, Name, lease(Client), <<"first">>),
    {ok, Observer} = eetcd_election:observe(Client, Name, ?TIMEOUT),
    concurrently(fun() -> {ok, _} = eetcd_election:proclaim(Client, Leader, <<"next">>) end),
    {ok, _} = eetcd_election:proclaim(Client, Leader, <<"last">>),
    observe_until(Observer, <<"last">>),
    {ok, #{kv := #{value := <<"last">>}}} = eetcd_election:leader(Client, Name),
    {ok, _} = eetcd_election:resign(Client, Leader).

observe_until(#{leader := #{value := Value}}, Value) ->
    ok;
observe_until(Observer, Value) ->
    case eetcd_election:observe_stream(Observer, next({proclamation_missing, Value})) of
        {ok, Next} -> observe_until(Next, Value);
        unknown -> observe_until(Observer, Value)
    end.

members(Client) ->
    {ok, #{members := [_, _, _]}} = eetcd_cluster:member_list(Client),
    {ok, #{alarms := []}} = eetcd_maintenance:alarm_list(Client).

users(Client) ->
    {ok, _} = eetcd_auth:role_add(Client, "role"),
    {ok, _} = eetcd_auth:role_grant_permission(Client, "role", "a", "b", 'READ'),
    {ok, #{perm := [#{key := <<"a">>}]}} = eetcd_auth:role_get(Client, "role"),
    {ok, _} = eetcd_auth:user_add(Client, "user", "password"),
    {ok, _} = eetcd_auth:user_grant_role(Client, "user", "role"),
    {ok, #{roles := [<<"role">>]}} = eetcd_auth:user_get(Client, "user"),
    {ok, _} = eetcd_auth:user_delete(Client, "user"),
    {ok, _} = eetcd_auth:role_delete(Client, "role"),
    {ok, #{users := []}} = eetcd_auth:user_list(Client).

lease(Client) ->
    {ok, #{'ID' := Lease}} = eetcd_lease:grant(Client, 600),
    Lease.

concurrently(Call) ->
    Repeat = fun() -> [Call() || _ <- lists:seq(1, ?PUTS)] end,
    Writers = [spawn_monitor(Repeat) || _ <- lists:seq(1, ?WRITERS)],
    [normal = receive {'DOWN', Monitor, process, _, Reason} -> Reason end || {_, Monitor} <- Writers].

next(Failure) ->
    receive
        Message -> Message
    after ?TIMEOUT -> error(Failure)
    end.
