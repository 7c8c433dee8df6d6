
// The response to a form takes the address of a page, so that Back and reload do not ask to submit the form again.
{
  const own = document.getElementById("own-address");
  if (own) history.replaceState(null, "", own.href);
}
