//! Macros that define a released struct and its conversions from one list of its fields.

use crate::config::internal::Keys;

/// A struct with some of the [`Keys`].
pub(super) trait Subset {
    fn names() -> Vec<&'static str>;

    fn of(keys: &Keys) -> Self;

    fn copy_to(&self, keys: &mut Keys);

    fn keys(&self) -> Keys {
        let mut keys = Keys::default();
        self.copy_to(&mut keys);
        keys
    }
}

/// Defines a [`Subset`], with the flags that [`Keys`] declares for it. `lists` have strings, and `parts` are other subsets.
/// The attribute before `values` applies to each value and each list.
macro_rules! subset_of_keys {
    (
        $(#[$attribute:meta])* $name:ident;
        #[$each:meta]
        values { $($(#[$own:meta])* $value:ident: $type:ty,)* }
        lists { $($list:ident),* }
        parts { $($part:ident: $part_type:ty),* }
    ) => {
        #[derive(Clone, Debug, Default, PartialEq)]
        $(#[$attribute])*
        pub struct $name {
            $(pub $part: $part_type,)*
            $(#[$each] $(#[$own])* pub $value: Option<$type>,)*
            $(#[$each] pub $list: Option<Vec<String>>,)*
        }

        impl Subset for $name {
            fn names() -> Vec<&'static str> {
                [$(<$part_type>::names(),)* vec![$(stringify!($value),)* $(stringify!($list),)*]].concat()
            }

            fn of(keys: &Keys) -> $name {
                $name {
                    $($part: Subset::of(keys),)*
                    $($value: keys.$value.clone(),)*
                    $($list: keys.$list.clone(),)*
                }
            }

            fn copy_to(&self, keys: &mut Keys) {
                $(self.$part.copy_to(keys);)*
                $(keys.$value.clone_from(&self.$value);)*
                $(keys.$list.clone_from(&self.$list);)*
            }
        }

        impl clap::Args for $name {
            fn group_id() -> Option<clap::Id> {
                Some(stringify!($name).into())
            }

            fn augment_args(command: clap::Command) -> clap::Command {
                let names = $name::names();
                // A copy of the command gives the flags its heading and their place in its help.
                let all = Keys::augment_args(command.clone());
                let own = all.get_arguments().filter(|flag| names.contains(&flag.get_id().as_str()));
                command.args(own.cloned()).group(clap::ArgGroup::new(stringify!($name)).multiple(true).args(&names))
            }

            fn augment_args_for_update(command: clap::Command) -> clap::Command {
                $name::augment_args(command)
            }
        }

        impl clap::FromArgMatches for $name {
            fn from_arg_matches(matches: &clap::ArgMatches) -> Result<$name, clap::Error> {
                let mut fields = $name::default();
                fields.update_from_arg_matches(matches).map(|()| fields)
            }

            fn update_from_arg_matches(&mut self, matches: &clap::ArgMatches) -> Result<(), clap::Error> {
                $(self.$part.update_from_arg_matches(matches)?;)*
                $(self.$value = matches.get_one(stringify!($value)).cloned().or(self.$value.take());)*
                $(self.$list = matches.get_many(stringify!($list)).map(|all| all.cloned().collect()).or(self.$list.take());)*
                Ok(())
            }
        }
    };
}

/// Defines a struct with some `fields` of `Config` and some of its `keys`.
macro_rules! subset_of_config {
    (
        $(#[$attribute:meta])* $name:ident;
        fields { $($field:ident: $type:ty,)* }
        keys { $($key:ident: $key_type:ty,)* }
    ) => {
        $(#[$attribute])*
        #[derive(Clone, Debug)]
        pub struct $name {
            $(pub $field: $type,)*
            $(pub $key: $key_type,)*
        }

        impl $name {
            fn of(config: Config) -> $name {
                $name { $($field: config.$field,)* $($key: config.keys.$key,)* }
            }

            fn config(self, backup_options: ScheduleOptions, max_session_ttl: Millis, memory_budget: Option<u64>) -> Config {
                let keys = Keys { $($key: self.$key,)* ..Keys::default() };
                Config { keys, backup_options, max_session_ttl, memory_budget, $($field: self.$field,)* }
            }
        }
    };
}

pub(super) use {subset_of_config, subset_of_keys};
