-- A team workspace, in the style of a Supabase migration.
create table public.orgs (id uuid primary key default gen_random_uuid(), name text not null unique, credits int not null default 3);
create table public.members (org_id uuid references public.orgs on delete cascade, user_id text, role text not null, primary key (org_id, user_id));
create table public.invitations (token text primary key, org_id uuid, expires_at timestamptz, accepted_at timestamptz);
create table public.ledger (id uuid primary key default gen_random_uuid(), user_id text, amount int, created_at timestamptz default now());
create table public.usage (user_id text, day date, calls int, primary key (user_id, day));

create or replace function public.org_id(_name text) returns uuid language sql stable set search_path = public
as $$ select id from orgs where name = _name $$;
create or replace function public.has_role(_org uuid, _role text default null) returns boolean
language sql stable security definer set search_path = '' as $$
  select exists (select 1 from public.members m where m.org_id = _org and m.user_id = (select auth.uid()) and (_role is null or m.role = _role));
$$;
CREATE OR REPLACE FUNCTION "public"."handle_new_org"() RETURNS "trigger"
    LANGUAGE "plpgsql" SECURITY DEFINER
    SET "search_path" TO 'public'
    AS $function$
begin
  insert into members (org_id, user_id, role) values (new.id, auth.uid(), 'owner');
  return new;
end;
$function$;
drop trigger if exists on_org_created on public.orgs;
create trigger on_org_created after insert on public.orgs for each row execute function public.handle_new_org();
create function public.keep_last_owner() returns trigger language plpgsql security definer set search_path = public, pg_temp as $$
begin
  if exists (select 1 from orgs where id = old.org_id)
     and not exists (select 1 from members where org_id = old.org_id and role = 'owner') then
    raise exception 'An organisation needs an owner' using hint = 'Promote another member first';
  end if;
  return null;
end $$;
create trigger keep_last_owner after update or delete on public.members for each row when (old.role = 'owner') execute function public.keep_last_owner();
create function public.limit_seats() returns trigger language plpgsql as $$
declare seats integer;
begin
  select count(*) into seats from public.members where org_id = new.org_id;
  if seats >= 2 then raise exception 'All % seats are taken', seats; end if;
  return new;
end $$;
create trigger limit_seats before insert on public.members for each row execute function public.limit_seats();

create function public.create_org(p_name text) returns json language plpgsql security invoker as $$
declare v_id uuid;
begin
  if auth.uid() is null or coalesce(trim(p_name), '') = '' then raise exception 'A name is required'; end if;
  insert into public.orgs (name) values (p_name) returning id into v_id;
  return json_build_object('success', true, 'owner', public.has_role(v_id, 'owner'));
exception when unique_violation then
  return json_build_object('success', false, 'code', sqlstate);
end $$;
create function public.invite(p_org text, p_token text, p_days int default 7) returns void language plpgsql security definer set search_path = public as $$
begin
  if not has_role(org_id(p_org), _role => 'owner') then raise insufficient_privilege using message = 'Only owners invite'; end if;
  insert into invitations values (p_token, org_id(p_org), now() + make_interval(days => p_days), null);
end $$;
create function public.accept_invitation(p_token text, p_user text default auth.uid()) returns text language plpgsql security definer set search_path = public as $$
declare invitation public.invitations%rowtype;
begin
  select * into invitation from invitations where token = p_token for update;
  if not found then raise exception 'Unknown invitation' using errcode = 'P0002';
  elsif invitation.accepted_at is not null then raise exception 'Already accepted';
  elsif invitation.expires_at < now() then raise exception 'Expired';
  end if;
  update invitations set accepted_at = current_timestamp where token = invitation.token;
  insert into members values (invitation.org_id, p_user, 'member') on conflict do nothing;
  return (select name from orgs where id = invitation.org_id);
end $$;
create function public.track_usage() returns int language sql as $$
  insert into public.usage as u values (auth.uid(), date '2024-01-01', 1)
  on conflict (user_id, day) do update set calls = u.calls + 1 returning calls;
$$;
create function public.spend(p_org text, p_amount int default 1) returns table (ok boolean, remaining int, calls int)
language plpgsql volatile security definer set search_path = public as $$
declare v_user text := auth.uid(); v_credits int; v_calls int;
begin
  select track_usage() into v_calls;
  select o.credits into strict v_credits from orgs o where o.name = p_org for update;
  if v_credits < p_amount then
    return query select false, v_credits, v_calls;
    return;
  end if;
  update orgs set credits = credits - p_amount where name = p_org;
  for i in 1..p_amount loop insert into ledger (user_id, amount) values (v_user, -1); end loop;
  return query select true, v_credits - p_amount, v_calls;
end $$;
create function public.my_orgs() returns table (name text, seats bigint) language sql security definer set search_path = public as $$
  select o.name, count(*) as seats from orgs o join members m on m.org_id = o.id
  where o.id in (select org_id from members where user_id = auth.uid()) group by o.name order by seats desc, name;
$$;
revoke all on function public.spend(text, int) from public;
grant execute on function public.spend(text, int) to authenticated;
grant execute on function public.my_orgs to authenticated;
revoke execute on function public.my_orgs() from authenticated;

select public.create_org('acme');
select public.create_org('acme');
select public.create_org(' '); -- error P0001
select public.invite('other', 't0'); -- error 42501
select public.invite('acme', 't1');
select public.invite('acme', 't2');
select public.invite('acme', 'late', -1);
select public.accept_invitation('t0'); -- error P0002
select public.accept_invitation('late'); -- error P0001
select public.accept_invitation(p_token => $1, p_user => $2); -- params ["t1", "bob"]
select public.accept_invitation('t1', 'eve'); -- error P0001
select public.accept_invitation('t2', 'eve'); -- error P0001
select token from public.invitations where accepted_at is null order by token;
select * from public.my_orgs();
select * from public.spend('acme', 2);
select * from public.spend('other'); -- error P0002
select * from public.spend('acme', 2);
select count(distinct id) as ids, count(distinct created_at) as times, min(user_id) as spender from public.ledger;
delete from public.members where user_id = 'root'; -- error P0001
update public.members set role = 'member'; -- error P0001
update public.members set role = case role when 'owner' then 'member' else 'owner' end;
select user_id, role from public.members order by user_id;
delete from public.orgs;
select user_id from public.members;
